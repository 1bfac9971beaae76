package skepapi

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// RightsChange changes the rights of a grant or a socket. What it does not name stays.
type RightsChange struct {
	Role        cluster.Role `json:",omitempty"`
	Add, Remove RightsLists
	// WholeSwarm removes all stacks and labels, and AnyHostName all host names. Without them the last one cannot
	// be removed, because that gives the client more rights.
	WholeSwarm  bool `json:",omitempty"`
	AnyHostName bool `json:",omitempty"`
	// Unconfine lets a confined client use its stacks also without a seal.
	Unconfine bool `json:",omitempty"`
	// Expires is the new end of a grant, which Apply leaves to its caller. The zero time means never.
	Expires *time.Time `json:",omitempty"`
}

// RightsLists has entries of the lists in ClientRights.
type RightsLists struct {
	Stacks, Labels, HostPaths, HostNames, Devices []string `json:",omitempty"`
}

// listChange is the change of one list.
type listChange struct {
	flag        string // of the command line, without -add or -rm
	list        *[]string
	add, remove []string
}

// lists pairs each list of r with the entries that c adds to it and removes from it.
func (c RightsChange) lists(r *cluster.ClientRights) []listChange {
	return []listChange{
		{"stack", &r.Stacks, c.Add.Stacks, c.Remove.Stacks},
		{"label", &r.Labels, c.Add.Labels, c.Remove.Labels},
		{"host-path", &r.HostPaths, c.Add.HostPaths, c.Remove.HostPaths},
		{"host-name", &r.HostNames, c.Add.HostNames, c.Remove.HostNames},
		{"device", &r.Devices, c.Add.Devices, c.Remove.Devices},
	}
}

// RightsFlags returns rights as flags of `skep access create`.
func RightsFlags(r cluster.ClientRights) string {
	flags := []string{"--role " + string(r.Role)}
	for _, l := range (RightsChange{}).lists(&r) {
		for _, entry := range *l.list {
			flags = append(flags, fmt.Sprintf("--%s %s", l.flag, entry))
		}
	}
	return strings.Join(flags, " ")
}

// String returns the change as flags of `skep access update`.
func (c RightsChange) String() string {
	var flags []string
	if c.Role != "" {
		flags = append(flags, "--role "+string(c.Role))
	}
	if c.WholeSwarm {
		flags = append(flags, "--whole-swarm")
	}
	if c.AnyHostName {
		flags = append(flags, "--any-host-name")
	}
	if c.Unconfine {
		flags = append(flags, "--unconfine")
	}
	if c.Expires != nil && c.Expires.IsZero() {
		flags = append(flags, "--expires 0")
	} else if c.Expires != nil {
		flags = append(flags, "--expires "+c.Expires.UTC().Format(time.RFC3339))
	}
	for _, l := range c.lists(&cluster.ClientRights{}) {
		for _, entry := range l.add {
			flags = append(flags, fmt.Sprintf("--%s-add %s", l.flag, entry))
		}
		for _, entry := range l.remove {
			flags = append(flags, fmt.Sprintf("--%s-rm %s", l.flag, entry))
		}
	}
	return strings.Join(flags, " ")
}

// Apply returns the changed rights, which are valid, and confined if all their stacks are sealed.
func (c RightsChange) Apply(old cluster.ClientRights, seals cluster.Seals) (cluster.ClientRights, error) {
	r := seals.Mark(old)
	if c.Unconfine || c.WholeSwarm {
		r.Confined, r.Previews = false, nil
	}
	r.Role = cmp.Or(c.Role, old.Role)
	for _, l := range c.lists(&r) {
		if err := l.apply(); err != nil {
			return old, err
		}
	}
	if c.WholeSwarm {
		r.Stacks, r.Labels = nil, nil
	}
	if c.AnyHostName {
		r.HostNames = nil
	}
	switch {
	case c.String() == "":
		return old, errs.Invalidf("nothing to change: name a role, or something to add or remove")
	case c.WholeSwarm && len(c.Add.Stacks)+len(c.Add.Labels) > 0:
		return old, errs.Invalidf("--whole-swarm conflicts with --stack-add and --label-add")
	case c.AnyHostName && len(c.Add.HostNames) > 0:
		return old, errs.Invalidf("--any-host-name conflicts with --host-name-add")
	case !c.WholeSwarm && len(r.Stacks)+len(r.Labels) == 0 && len(old.Stacks)+len(old.Labels) > 0:
		return old, errs.Invalidf("without a stack or label the access would be for the whole swarm: " +
			"add --whole-swarm if that is intended, or end the access with 'skep access rm'")
	case !c.AnyHostName && len(r.HostNames) == 0 && len(old.HostNames) > 0:
		return old, errs.Invalidf("without a host name the access would allow all names that no other client has: " +
			"add --any-host-name if that is intended")
	}

	r, err := seals.MarkChanged(old, r)
	if err != nil {
		return old, err
	}
	if c.Unconfine && r.Confined {
		return old, errs.Conflictf("--unconfine: a client of sealed stacks always needs their seals. Run 'skep stack unseal %s' first", r.Stacks[0])
	}

	return r, r.Validate()
}

func (l listChange) apply() error {
	if len(l.add) > cluster.MaxSelectors || len(l.remove) > cluster.MaxSelectors {
		return errs.Invalidf("--%s-add and --%[1]s-rm take at most %d entries", l.flag, cluster.MaxSelectors)
	}
	for _, entry := range l.remove {
		if !slices.Contains(*l.list, entry) { // a misspelt entry must not look as if a right was taken away
			return errs.Invalidf("--%s-rm: the access does not have %.255q", l.flag, entry)
		}
		if slices.Contains(l.add, entry) {
			return errs.Invalidf("--%s-add and --%[1]s-rm both have %.255q", l.flag, entry)
		}
	}
	list := slices.DeleteFunc(slices.Clone(*l.list), func(entry string) bool { return slices.Contains(l.remove, entry) })
	for _, entry := range l.add {
		if !slices.Contains(list, entry) {
			list = append(list, entry)
		}
	}
	*l.list = list
	return nil
}
