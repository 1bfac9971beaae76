package stack

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// hostFlags are the flags of `stack set` for host names.
type hostFlags struct {
	own, add, remove []string
	main             string
	flags            *pflag.FlagSet
}

func (f *hostFlags) register(flags *pflag.FlagSet) {
	f.flags = flags
	flags.StringArrayVar(&f.own, "host-name", nil, `Serve the stack at a host name instead of its present one; "" removes it`)
	flags.StringSliceVar(&f.add, "host-name-add", nil, "Serve the stack at a further host name")
	flags.StringSliceVar(&f.remove, "host-name-rm", nil, "Remove a host name that was added")
	flags.StringVar(&f.main, "main-host-name", "", `Redirect the other host names to this one; "" ends that`)
}

// hostChange is what the flags change in the host names of a stack.
type hostChange struct {
	stack string
	// own is nil unless the stack's own name changes. It is a value, and must be stored before send is called.
	own *string
	skepapi.SettingsChange
}

func canonicalHost(name string) string {
	if addr, err := netip.ParseAddr(strings.Trim(name, "[]")); err == nil {
		return labels.AddrHost(addr)
	}

	return strings.ToLower(strings.TrimSuffix(name, "."))
}

// change returns the change that the flags ask for. The first --host-name is the stack's own name, and the others are
// added. If the own name is removed, the next one takes its place.
func (f *hostFlags) change(ctx context.Context, docker command.Cli, stack string, site cluster.StackSite, previews bool) (hostChange, error) {
	c := hostChange{stack: stack, SettingsChange: skepapi.SettingsChange{AddHostNames: f.add, RemoveHostNames: f.remove}}
	if f.flags.Changed("main-host-name") {
		c.MainHostName = &f.main
	}
	if len(f.own) > 0 {
		c.own, c.AddHostNames = new(canonicalHost(f.own[0])), slices.Concat(f.own[1:], f.add)
	}

	switch {
	case previews && c.changesSettings():
		return c, errs.Invalidf("previews get their host names from their branches")
	case len(f.own) > 1 && slices.Contains(f.own, ""):
		return c, errs.Invalidf(`--host-name "" removes the stack's name, so it cannot be given with another one`)
	}

	removed := func(name string) bool {
		return slices.ContainsFunc(f.remove, func(other string) bool { return canonicalHost(other) == name })
	}
	if site.HostName == "" || !removed(site.HostName) {
		return c, nil
	}

	settings, err := readSettings(ctx, docker, stack)
	if err != nil || c.own != nil {
		return c, err
	}

	var others []string
	for _, h := range settings.HostNames {
		atSite := h.Service == "" || h.Service == settings.HostNames[0].Service
		if h.Origin == skepapi.AddedHostName && atSite && !strings.Contains(h.Name, "/") && !removed(h.Name) {
			others = append(others, h.Name)
		}
	}

	if others = append(others, f.add...); len(others) == 0 {
		return c, errs.Invalidf(`%s is the only host name of the stack: replace it with --host-name NAME, or remove it with --host-name ""`, site.HostName)
	}
	c.own = new(canonicalHost(others[0]))

	return c, nil
}

func (c hostChange) changesSettings() bool {
	return len(c.AddHostNames)+len(c.RemoveHostNames) > 0 || c.MainHostName != nil
}

// readSettings returns the settings of a stack.
func readSettings(ctx context.Context, docker command.Cli, stack string) (settings skepapi.StackSettings, _ error) {
	err := rawapi.GetJSON(ctx, docker.Client(), pathOf(stack, "settings"), &settings)
	return settings, err
}

// send changes the settings, and says what has become of each name. formerOwn is the stack's own name until now.
func (c hostChange) send(ctx context.Context, docker command.Cli, formerOwn string) error {
	if c.own == nil && !c.changesSettings() {
		return nil
	}

	settings, err := readSettings(ctx, docker, c.stack)
	if err != nil {
		return err
	}

	request := c.SettingsChange
	stillHas := slices.ContainsFunc(settings.HostNames, func(h skepapi.HostName) bool { return h.Name == formerOwn })
	if !stillHas { // it has gone with the value
		request.RemoveHostNames = slices.DeleteFunc(slices.Clone(c.RemoveHostNames), func(name string) bool { return canonicalHost(name) == formerOwn })
	}

	if c.changesSettings() {
		settings = skepapi.StackSettings{}
		if err := rawapi.CallJSON(ctx, docker.Client(), "POST", pathOf(c.stack, "settings"), request, &settings); err != nil {
			return err
		}
	}

	c.report(docker.Out(), settings)

	return nil
}

func (c hostChange) report(out io.Writer, settings skepapi.StackSettings) {
	added := map[string]bool{}
	for _, name := range c.AddHostNames {
		claim, _ := labels.ParseHostPath(name) // the managers have accepted it
		added[claim.Host] = true
	}

	kept := map[string]bool{}
	for _, h := range settings.HostNames {
		kept[h.Name] = true

		isOwn := c.own != nil && h.Name == *c.own
		switch isNew := added[h.Name] || isOwn; {
		case isOwn && h.Service != "" && len(c.RemoveHostNames) > 0:
			fmt.Fprintln(out, sanitize.Line(h.Name+" is now the stack's own name, in "+cluster.HostVariable+"."))
		case isNew && h.Service != "":
			fmt.Fprintln(out, sanitize.Line(h.Name+" leads to service "+h.Service+"."))
		case isNew:
			fmt.Fprintln(out, sanitize.Line(h.Name+" is stored, but not served yet: "+h.Problem))
		}
	}

	for _, name := range c.RemoveHostNames {
		if kept[canonicalHost(name)] {
			fmt.Fprintln(out, sanitize.Line(name+" is still served, since the files of the stack have it."))
		} else {
			fmt.Fprintln(out, sanitize.Line(name+" is removed."))
		}
	}

	switch {
	case c.MainHostName == nil:
	case settings.MainHostName == "":
		fmt.Fprintln(out, "No host name redirects to another.")
	default:
		fmt.Fprintln(out, sanitize.Line("The other host names of its site redirect to "+settings.MainHostName+"."))
	}
}

// printSettings prints rows of the table of `stack set`, but none for the stack's own name.
func printSettings(w io.Writer, settings skepapi.StackSettings) {
	for _, h := range settings.HostNames {
		state := "live"
		if h.Service == "" {
			state = "(not served: " + h.Problem + ")"
		}

		if h.Origin == skepapi.AddedHostName {
			fmt.Fprintf(w, "host name\t%s\t%s\t%s\n", display.Cell(h.Name), display.Cell(h.Service), display.Cell(state))
		}
	}

	if settings.MainHostName != "" {
		fmt.Fprintf(w, "main host name\t%s\t\n", display.Cell(settings.MainHostName))
	}

	for _, service := range slices.Sorted(maps.Keys(settings.Replicas)) {
		fmt.Fprintf(w, "replicas\t%s\t%d\n", display.Cell(service), settings.Replicas[service])
	}
}
