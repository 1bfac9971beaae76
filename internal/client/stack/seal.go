package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"
	"github.com/docker/go-units"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

const sealLong = `Seal a stack, change its seal, or list the sealed stacks

Nothing in a sealed stack can reach a host, a private address or another stack,
whoever deploys it. Its clients can build and deploy it, and do its daily work.
The stack need not exist yet. If it does, its tasks are replaced as in an update.

To allow connections to one port, use --service bank_db:5432 for a service of
another stack, or --address db.example.com:5432 for a machine outside of the swarm.

If anything does not fit the seal, the command lists it and changes nothing. That
includes connections of its running tasks that a new seal would cut.
Run again, it adds to the seal. Without a stack, it lists all seals.

The exit code is 0 if the stack is sealed and ready, 1 if nothing was changed,
and 2 if it was sealed but its new tasks are not ready.`

const unsealLong = `Remove the seal of a stack

Its tasks are replaced as in an update. Clients of only sealed stacks can no
longer use it, until it is sealed again or you run
'skep access update NAME --unconfine'. The command names them.`

// sealLists are the flags that add to the lists of a seal, or remove from them.
type sealLists struct{ hostNames, ports, services, addresses, registries, images []string }

func (l *sealLists) add(flags *pflag.FlagSet, suffix, verb string) {
	flags.StringSliceVar(&l.hostNames, "host-name"+suffix, nil, verb+" a host name for its routes, or *.DOMAIN")
	flags.StringSliceVar(&l.ports, "port"+suffix, nil, verb+" a port that it may publish")
	flags.StringSliceVar(&l.services, "service"+suffix, nil, verb+" a service of another stack that it may reach, as NAME:PORT")
	flags.StringSliceVar(&l.addresses, "address"+suffix, nil, verb+" a private HOST:PORT that it may reach, or an address or network with all ports")
	flags.StringSliceVar(&l.registries, "registry"+suffix, nil, verb+" a registry at a private address, as HOST[:PORT]")
	flags.StringSliceVar(&l.images, "image"+suffix, nil, verb+" an image of the nodes that it may use without pulling it")
}

func (l *sealLists) parse() (cluster.SealLists, error) {
	out := cluster.SealLists{Registries: l.registries, Images: l.images}
	for _, name := range l.hostNames {
		out.HostNames = append(out.HostNames, strings.ToLower(strings.TrimSuffix(name, ".")))
	}
	for _, text := range l.ports {
		p, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return out, errs.Invalidf("invalid port %q: write a number, which stands for all protocols", text)
		}
		out.Ports = append(out.Ports, uint16(p))
	}
	for _, text := range l.services {
		name, port := splitPort(text)
		if port == 0 {
			return out, errs.Invalidf("invalid service %q: write its name and a port, such as bank_db:5432", text)
		}
		out.Doors = append(out.Doors, cluster.Door{Service: name, Port: port})
	}
	for _, text := range l.addresses {
		if host, port := splitPort(text); port != 0 {
			if a, err := netip.ParseAddr(host); err == nil {
				host = a.Unmap().String()
			}
			out.Doors = append(out.Doors, cluster.Door{Address: strings.ToLower(strings.TrimSuffix(host, ".")), Port: port})
			continue
		}
		p, err := netip.ParsePrefix(text)
		if a, addrErr := netip.ParseAddr(text); addrErr == nil {
			p, err = a.Prefix(a.BitLen())
		}
		if err != nil {
			return out, errs.Invalidf("invalid address %q: write one with a port, such as 10.0.5.7:5432 or db.example.com:5432, "+
				"or a network such as 10.0.5.0/24", text)
		}
		out.Addresses = append(out.Addresses, p)
	}
	return out, nil
}

// splitPort splits HOST:PORT. The port is 0 if text has another form.
func splitPort(text string) (string, uint16) {
	host, digits, err := net.SplitHostPort(text)
	port, portErr := strconv.ParseUint(digits, 10, 16)
	if err != nil || portErr != nil || host == "" {
		return "", 0
	}
	return host, uint16(port)
}

func sealPath(stack string) string { return "/skep/stacks/" + url.PathEscape(stack) + "/seal" }

func sealCommand(docker command.Cli) *cobra.Command {
	var (
		run         runFlags
		add, remove sealLists
		memory      opts.MemBytes
		cpus        opts.NanoCPUs
		asJSON      *bool
		force       bool
	)
	cmd := &cobra.Command{
		Use: "seal [OPTIONS] [STACK]", Short: "Seal a stack, so that it cannot reach hosts or other stacks", Long: sealLong, Args: optionalStack,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return listSeals(cmd, docker, *asJSON)
			} else if *asJSON {
				return errs.Invalidf("--format is for the list of seals: name no stack")
			}
			if cmd.Flags().Changed("memory") && memory <= 0 || cmd.Flags().Changed("cpus") && cpus <= 0 {
				return errs.Invalidf("--memory and --cpus must be more than 0: a sealed stack always has limits")
			}
			req := skepapi.SealRequest{Memory: memory.Value(), NanoCPUs: cpus.Value(), DryRun: run.dryRun, Force: force}
			var addErr, removeErr error
			req.Add, addErr = add.parse()
			req.Remove, removeErr = remove.parse()
			if err := cmp.Or(addErr, removeErr); err != nil {
				return err
			}
			return run.changeSeal(cmd.Context(), docker, args[0], "POST", req, func(st skepapi.SealStatus) {
				if run.dryRun {
					fmt.Fprintf(docker.Out(), "Stack %s fits this seal. Nothing was changed.\n", st.Stack)
				} else {
					fmt.Fprintf(docker.Out(), "Stack %s is sealed.\n", st.Stack)
				}
				printSeal(docker.Out(), st)
			})
		},
	}
	asJSON = display.FormatFlag(cmd)
	add.add(cmd.Flags(), "", "Add")
	remove.add(cmd.Flags(), "-rm", "Remove")
	cmd.Flags().Var(&memory, "memory", "Memory for its tasks and builds on each node (default 3/4 of the smallest node)")
	cmd.Flags().Var(&cpus, "cpus", "CPUs for its tasks and builds on each node (default 3/4 of the smallest node)")
	cmd.Flags().BoolVar(&run.dryRun, "dry-run", false, "List what does not fit, and change nothing")
	cmd.Flags().BoolVar(&force, "force", false, "Seal the stack although that cuts connections of its tasks")
	run.addWaiting(cmd.Flags())
	return cmd
}

func unsealCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	cmd := &cobra.Command{
		Use: "unseal [OPTIONS] STACK", Short: "Remove the seal of a stack", Args: dockercli.ExactArgs(1),
		Long: unsealLong,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			return run.changeSeal(cmd.Context(), docker, args[0], "DELETE", nil, func(st skepapi.SealStatus) {
				fmt.Fprintf(docker.Out(), "Stack %s is no longer sealed. A new seal will not remember these settings:\n", st.Stack)
				printSeal(docker.Out(), st)
				printConfined(docker.Out(), st)
			})
		},
	}
	run.addWaiting(cmd.Flags())
	return cmd
}

// printConfined names the clients that have lost a stack with its seal.
func printConfined(out io.Writer, st skepapi.SealStatus) {
	if len(st.Confined) == 0 {
		return
	}

	fmt.Fprintf(out, "These clients have only sealed stacks, and cannot use the stack until it is sealed again: %s\n", strings.Join(st.Confined, ", "))
	fmt.Fprintln(out, "Without a seal, a client that deploys can reach the nodes and the images of other stacks. To trust one with that:")
	for _, name := range st.Confined {
		fmt.Fprintf(out, "  skep access update %s --unconfine\n", name)
	}
}

func (f *runFlags) addWaiting(flags *pflag.FlagSet) {
	flags.BoolVarP(&f.detach, "detach", "d", false, "Exit immediately instead of waiting for the new tasks")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "Suppress progress output")
	flags.DurationVar(&f.timeout, "timeout", readiness.DefaultTimeout, "Maximum time to wait until the services are ready; 0 for no limit")
}

// changeSeal sends a change of a seal, calls report with the answer, and waits until the tasks are replaced.
func (f *runFlags) changeSeal(ctx context.Context, docker command.Cli, stack, method string, body any, report func(skepapi.SealStatus)) error {
	ctx, cancel := f.withTimeout(ctx)
	defer cancel()
	have, err := revision.Read(ctx, docker.Client(), stack)
	if err != nil {
		return err
	}
	var st skepapi.SealStatus
	if err := rawapi.CallJSON(ctx, docker.Client(), method, sealPath(stack), body, &st); err != nil {
		return err
	}
	report(st)
	if printSealWarnings(docker.Err(), st); len(st.Replacing) == 0 || f.dryRun {
		return nil
	}
	if fmt.Fprintf(docker.Out(), "Replacing the tasks of %s\n", strings.Join(st.Replacing, ", ")); f.detach {
		return nil
	}
	show := &progress{out: docker.Err(), paint: painter(docker.Err()), quiet: f.quiet}
	return notServing(taskwait.AwaitServices(ctx, docker.Client(), have.Services, st.Replacing, show.show))
}

func listSeals(cmd *cobra.Command, docker command.Cli, asJSON bool) error {
	changed := false
	cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) { changed = changed || f.Changed && f.Name != "format" })
	if changed {
		return errors.New("name the stack to seal")
	}
	var all []skepapi.SealStatus
	if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/seals", &all); err != nil {
		return err
	}
	if asJSON {
		return display.JSONLines(docker.Out(), all)
	}
	if len(all) == 0 {
		fmt.Fprintln(docker.Out(), "No stack is sealed.")
	}
	for _, st := range all {
		fmt.Fprintln(docker.Out(), st.Stack)
		if printSeal(docker.Out(), st); len(st.Replacing) > 0 {
			fmt.Fprintf(docker.Out(), "  Tasks from before the seal still run in %s.\n", strings.Join(st.Replacing, ", "))
		}
		printSealWarnings(docker.Err(), st)
	}
	return nil
}

func printSealWarnings(out io.Writer, st skepapi.SealStatus) {
	for _, text := range st.Warnings {
		fmt.Fprintf(out, "Warning: stack %s: %s.\n", st.Stack, text)
	}
}

func printSeal(out io.Writer, st skepapi.SealStatus) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := func(name string, list any) {
		if text := strings.TrimSuffix(strings.TrimPrefix(fmt.Sprint(list), "["), "]"); text != "" {
			fmt.Fprintf(w, "  %s:\t%s\n", name, text)
		}
	}
	row("Host names", st.HostNames)
	row("Ports", st.Ports)
	row("Connections", st.Doors)
	row("Private addresses", st.Addresses)
	row("Private registries", st.Registries)
	row("Images of the nodes", st.Images)
	fmt.Fprintf(w, "  On each node:\t%s of memory, %g CPUs\n", units.BytesSize(float64(st.Memory)), float64(st.NanoCPUs)/1e9)
	w.Flush()
}

// readSeal returns the seal of a stack, or nil if it has none.
func readSeal(ctx context.Context, api client.APIClient, stack string) (*cluster.Seal, error) {
	var all []skepapi.SealStatus
	err := rawapi.CallJSON(ctx, api, "GET", "/skep/seals", nil, &all)
	if at := slices.IndexFunc(all, func(s skepapi.SealStatus) bool { return s.Stack == stack }); at >= 0 {
		return &all[at].Seal, nil
	}
	return nil, err
}
