package skepapi

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/cronspec"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// DeployInput is the answer of GET /skep/stacks/{name}/values, which needs the role operate. With ?previews=1 it has the
// values of the stack's previews. Without ?reveal=1, secrets have no content, and AgeKey is empty. Only the job of a commit
// gets the content of logins.
type DeployInput struct {
	cluster.StackValues
	AgeKey  string                `json:",omitempty"` // decrypts the project's files *.age
	Preview *cluster.StackPreview `json:",omitempty"`
	Expires time.Time             `json:",omitzero"`
	Follows bool                  `json:",omitempty"` // the stack has a git source
	LocalCA bool                  `json:",omitempty"` // the gateway has no ACME CA, or prefers the local one
	// DefaultHost is the host name that the stack gets on request: one below the gateway's domain, or else the swarm's
	// address, while no other stack has it. If it is empty, NoDefaultHost says why.
	DefaultHost, NoDefaultHost string `json:",omitempty"`
	// Foreign has those of AllVariables that a limited client other than the caller has set, each with that client's
	// name. It is nil if there are no variables.
	Foreign map[string]string `json:",omitzero"`
	// Deployed means that the stack has a live revision. Pending has the values that this does not run with.
	Deployed bool           `json:",omitempty"`
	Pending  []PendingValue `json:",omitempty"`
}

// Has reports whether a pending value is stored. Otherwise its removal is pending.
func (in DeployInput) Has(p PendingValue) bool {
	switch p.Kind {
	case KindVariable:
		_, stored := in.AllVariables()[p.Name]
		return stored
	case KindStoredSecret:
		_, stored := in.Secrets[p.Name]
		return stored
	}

	return true
}

// PendingValue is a stored value that differs from what runs, or one that was removed and still runs.
type PendingValue struct {
	Kind   ValueKind
	Name   string
	Reason PendingReason
}

// ValueKind is the kind of a stored value.
type ValueKind string

// The kinds. The host name and the schedule of backups have no Name.
const (
	KindVariable     ValueKind = "variable"
	KindStoredSecret ValueKind = "secret"
	KindHostName     ValueKind = "host name"
	KindBackup       ValueKind = "backup"
)

// PendingReason says what a pending value waits for.
type PendingReason string

// The reasons. A revision with the cause ByValues applies the first two.
const (
	NotApplied  PendingReason = "not-applied"
	Undone      PendingReason = "rolled-back"  // the revision with it has failed
	NeedsDeploy PendingReason = "needs-deploy" // it takes effect when the files are read, or in a build
	Unused      PendingReason = "unused"       // the files of the live revision do not refer to it
)

// Describe returns the state of a value for users.
func (r PendingReason) Describe() string {
	return map[PendingReason]string{
		NotApplied: "pending", Undone: "pending (was rolled back)", NeedsDeploy: "pending (needs a deploy)", Unused: "not used",
	}[r]
}

// ValuesQuery has the parameters of a request for a DeployInput.
type ValuesQuery struct{ Previews, Reveal bool }

// ValuesChange is the body of POST /skep/stacks/{name}/values. The stack need not exist, and only an admin changes the
// values of one that is not sealed. They are pending until the next deploy, or a revision with the cause ByValues.
type ValuesChange struct {
	Previews bool `json:",omitempty"` // change the values of the stack's previews, not its own
	// In these maps, null removes an item.
	Variables       map[string]*string `json:",omitempty"`
	Secrets, Logins map[string]*[]byte `json:",omitempty"`
	// If Site or Backup is nil, it stays as it is. A zero value removes it.
	Site   *cluster.StackSite `json:",omitempty"`
	Backup *string            `json:",omitempty"`
	// Generate names variables that get a random value, unless they have one. A preview gets values of its own.
	Generate []string `json:",omitempty"`
	// UseDefaultHost adds DeployInput.DefaultHost to the seal of the stack.
	UseDefaultHost bool `json:",omitempty"`
}

// MaxStackValues limits the bytes of a stack's values with their names.
const MaxStackValues = 128 << 10

// valueName does not limit the length, since compiling a counted repetition delays the start of each command.
var valueName = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9_.:/-]*$`)

// Apply returns v with the change.
func (c ValuesChange) Apply(v cluster.StackValues) (_ cluster.StackValues, err error) {
	size := 0
	if v.Variables, err = changeValues("variable", v.Variables, c.Variables, &size); err != nil {
		return v, err
	} else if v.Secrets, err = changeValues("secret", v.Secrets, c.Secrets, &size); err != nil {
		return v, err
	} else if v.Logins, err = changeValues("login", v.Logins, c.Logins, &size); err != nil {
		return v, err
	}
	if c.Site != nil {
		v.Site = *c.Site
	}
	if c.Backup != nil {
		v.Backup = *c.Backup
	}
	switch {
	case size+len(v.Site.Service)+len(v.Backup) > MaxStackValues:
		return v, errs.Invalidf("the variables and secrets of a stack may have %d KiB together", MaxStackValues>>10)
	case c.Previews && (c.Site != nil || c.Backup != nil):
		return v, errs.Invalidf("previews get their host names from their branches, and have no backups")
	case v.Site.HostName != "" && !labels.ValidSiteHost(v.Site.HostName):
		return v, errs.Invalidf("invalid host name %.255q: write a DNS name in lower case, such as shop.example.com", v.Site.HostName)
	case v.Backup != "":
		if _, err := cronspec.Parse(v.Backup, ""); err != nil {
			return v, errs.Invalidf("invalid schedule of backups: %.200v; write one such as @daily or '0 3 * * *'", err)
		}
	}
	return v, nil
}

// Touches reports whether the change sets or removes a value.
func (c ValuesChange) Touches(p PendingValue) bool {
	_, variable := c.Variables[p.Name]
	_, secret := c.Secrets[p.Name]

	return map[ValueKind]bool{
		KindVariable:     variable || p.Name == cluster.HostVariable && c.Site != nil,
		KindStoredSecret: secret,
		KindHostName:     c.Site != nil,
		KindBackup:       c.Backup != nil,
	}[p.Kind]
}

// Sets reports whether the change sets the variable name, directly or, for HostVariable, through the site. v must be the
// result of Apply.
func (c ValuesChange) Sets(v cluster.StackValues, name string) bool {
	if _, stored := v.Variables[name]; !stored && name == cluster.HostVariable {
		return c.Site != nil
	}
	return c.Variables[name] != nil
}

// changeValues returns a copy of old with changes, and adds its bytes to size.
func changeValues[T string | []byte](noun string, old map[string]T, changes map[string]*T, size *int) (map[string]T, error) {
	all := map[string]T{}
	maps.Copy(all, old)
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		_, exists := all[name]
		switch value := changes[name]; {
		case value == nil && !exists:
			return nil, errs.NotFoundf("the stack has no %s %.255q", noun, name)
		case value == nil:
			delete(all, name)
		case len(name) > 255 || !valueName.MatchString(name):
			return nil, errs.Invalidf("invalid name of a %s: %.255q", noun, name)
		case noun != "variable" && len(*value) == 0:
			return nil, errs.Invalidf("the %s %s is empty", noun, name)
		case noun == "variable" && strings.Contains(string(*value), "\x00"):
			return nil, errs.Invalidf("the variable %s has a zero byte", name)
		default:
			all[name] = *value
		}
	}
	for name, value := range all {
		*size += len(name) + len(value)
	}
	return all, nil
}

// ExpiryRequest is the body of POST /skep/stacks/{name}/expiry. Only a stack without services and volumes, or one that
// expires already, can get an expiry.
type ExpiryRequest struct {
	After  time.Duration // If After is zero, the stack no longer expires.
	DryRun bool          `json:",omitempty"`
}
