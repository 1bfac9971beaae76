// Package confine decides which options of containers, volumes and networks reach a host or another part of the swarm.
// Package access refuses them in requests. Nodes check them again, when templates are expanded and names are looked up.
//
// All checks are allow-lists. A test of package access fails for a field of the Engine API that is not classified.
package confine

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Option is an option that needs the role admin.
type Option struct {
	Name string // as in "the capability SYS_ADMIN"
	// Flag and Value are the option of `skep access update` that allows it. If Flag is empty, only the role does.
	Flag, Value string
}

// Options are the options of one object.
type Options []Option

// Named returns a list of one option, with the formatted name, that only the role admin allows.
func Named(format string, args ...any) Options { return Options{{Name: fmt.Sprintf(format, args...)}} }

// add adds an option if it is used.
func (o *Options) add(used bool, format string, args ...any) {
	if used {
		*o = append(*o, Named(format, args...)...)
	}
}

// Without returns the options that are not in known.
func (o Options) Without(known Options) Options {
	return slices.DeleteFunc(slices.Clone(o), func(x Option) bool { return slices.Contains(known, x) })
}

// String lists the names of the options.
func (o Options) String() string {
	const maxNames = 10
	var names []string
	for _, x := range o {
		if name := printable(x.Name); !slices.Contains(names, name) && len(names) < maxNames {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// Refuse returns an error if a client uses options that its role does not allow. If a flag allows them, the error names it.
func (o Options) Refuse(client string, role cluster.Role) error {
	if len(o) == 0 || role == cluster.RoleAdmin {
		return nil
	}
	subject := o.String()
	if slices.ContainsFunc(o, func(x Option) bool { return x.Name != o[0].Name }) {
		subject = "each of " + subject
	}
	hint := "An admin can do this instead"
	if !slices.ContainsFunc(o, func(x Option) bool { return x.Flag == "" }) { // flags can allow all of them
		var flags []string
		for _, x := range slices.Compact(slices.Clone(o[:min(len(o), 10)])) {
			flags = append(flags, x.Flag, x.Value)
		}
		hint = Hint(client, flags...)
	}
	return errs.Deniedf("%s needs the role admin: %s has the role %s. %s", subject, client, role, hint)
}

var plainWord = regexp.MustCompile(`^[a-zA-Z0-9_./:=@+-]+$`)

// Hint returns the sentence of a refusal that says how an admin gives a client the missing right.
func Hint(client string, flags ...string) string {
	return "An admin can allow it: " + updateCommand(client, flags...)
}

// WithoutHint returns the text of a refusal up to the sentence that says what an admin can do.
func WithoutHint(refusal error) string {
	text, _, _ := strings.Cut(refusal.Error(), ". An admin can ")
	return text
}

// updateCommand returns the command that changes the rights of a client.
func updateCommand(client string, flags ...string) string {
	words := append([]string{cluster.GrantOf(client)}, flags...)
	for i, w := range words {
		if w = printable(w); !plainWord.MatchString(w) { // an admin may paste the command
			w = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
		words[i] = w
	}
	return "skep access update " + strings.Join(words, " ")
}

// printable limits a text from a request to one short line without control characters.
func printable(s string) string {
	return strings.NewReplacer("\n", "?", "\t", "?").Replace(sanitize.Text(sanitize.Shorten(s, 300)))
}

// allowedLabels are the labels of skep's own that need no role above operate. Package access sets Author and
// Middlewares itself.
var allowedLabels = []string{
	labels.Affinity, labels.Author, labels.Fence, labels.Follow, labels.FollowAge, labels.FollowWindow, labels.HookOnCreate,
	labels.Backup, labels.BackupCommand, labels.BackupKeep, labels.BackupMethod, labels.BackupTarget,
	labels.BackupTimeout, labels.HookPost, labels.HookPre, labels.HookTimeout, labels.KeepData, labels.OneNode, labels.ShareData,
	labels.HTTPHost, labels.HTTPLogin, labels.HTTPMainHost, labels.HTTPMaxBody, labels.HTTPPort, labels.HTTPRate, labels.HTTPRawPath,
	labels.HTTPScheme, labels.HTTPSources, labels.HTTPSticky, labels.HTTPTLS, labels.IP, labels.LabelTemplates, labels.Middlewares,
	labels.PublishAddress, labels.PublishProxy, labels.PublishSources, labels.Rebalance, labels.RestartBackoff,
	labels.RestartUnhealthy, labels.Scale, labels.ScaleCPU, labels.ScaleIdle, labels.ScaleMemory, labels.ScaleRequests,
	labels.AutoRecover, labels.BackupFreezeLimit, labels.BackupFrequent, labels.BackupLoadCommand, labels.Standby, labels.Timezone,
	labels.JobTimeout, labels.Schedule, labels.ScheduleLate, labels.ScheduleOverlap, labels.SchedulePaused,
	labels.SecretEnv, labels.SetPassword, labels.StackReferences, labels.StackRevision, labels.StackSum, labels.UnreadyGrace, labels.UpdateWatch,
	labels.Link, labels.Weight, labels.HookPostCopy, labels.HookCleans, labels.BackupCheck,
}

// swarmPrefix begins the labels by which the swarm finds its containers.
const swarmPrefix = "com.docker.swarm."

// Labels returns the labels that only admin may set.
func Labels(all map[string]string) (found Options) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		adminOnly := strings.HasPrefix(key, "skep.") && !slices.Contains(allowedLabels, key)
		found.add(adminOnly || strings.HasPrefix(key, swarmPrefix), "the label %s", key)
	}
	return found
}

// Reserved returns an option if a name is that of one of skep's own services, or of their volumes and secrets.
func Reserved(kind, name string) (found Options) {
	found.add(name == cluster.GatewayService || name == "skep-registry" || name == "skep-registry-access", "the %s %s", kind, name)
	return found
}

// Secret returns why only admin may mount a secret, such as a certificate of the gateway, or nil if others may too.
// That is so if the secret has a label that only admin may set, or a reserved name.
func Secret(s *swarm.SecretSpec) Options {
	if len(Labels(s.Labels)) > 0 {
		return Named("the secret %s", s.Name)
	}
	return Reserved("secret", s.Name)
}

// LabelSecret is set by nodes on the container of a task with a secret that only admin may mount. Its value is the
// secret's name.
const LabelSecret = swarmPrefix + "task.secret"
