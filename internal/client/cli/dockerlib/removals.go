package dockerlib

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// The flags --*-rm of docker's `service update` compare a value with one form of each entry, such as the name of a
// secret, and ignore a value that matches nothing. The code below also gives them the entries that a value names in
// another form. Unless the program is called as docker, it reports the values that match nothing.

// resolveRemovals makes `service update` apply removalFlags.
func resolveRemovals(cmd *cobra.Command, docker *command.DockerCli) {
	if commandPath(cmd) != "service update" {
		return
	}

	r := &remover{APIClient: docker.Client(), flags: cmd.Flags(), warnings: docker.Err(), reports: cmd.Root().Name() != Name}
	for _, flag := range removalFlags() {
		for _, value := range listValues(r.flags.Lookup(flag.name)) {
			r.pending = append(r.pending, removal{flag, value})
		}
	}

	if len(r.pending) > 0 {
		UseClient(docker, r)
	}
}

// listValues returns the values of a flag that can be repeated.
func listValues(f *pflag.Flag) []string {
	if list, ok := f.Value.(*opts.ListOpts); ok {
		return list.GetSlice()
	}

	return strings.Fields(strings.Trim(f.Value.String(), "[]")) // the type of --placement-pref-rm is not exported
}

// removal is one value of a flag.
type removal struct {
	flag  removalFlag
	value string
}

// remover is the client of a `service update` that removes entries.
type remover struct {
	client.APIClient
	flags    *pflag.FlagSet
	warnings io.Writer
	reports  bool // about values that match nothing

	pending   []removal // until the command has read the service
	unmatched []removal // from then on
}

// ServiceInspect implements client.APIClient. Docker's command reads the service first, and its flags afterwards.
func (r *remover) ServiceInspect(ctx context.Context, id string, opts client.ServiceInspectOptions) (client.ServiceInspectResult, error) {
	res, err := r.APIClient.ServiceInspect(ctx, id, opts)
	if err != nil || len(r.pending) == 0 {
		return res, err
	}

	for _, rm := range r.pending {
		entries, err := r.match(ctx, rm, res.Service.Spec)
		if err != nil {
			return res, err
		}
		if len(entries) == 0 {
			r.unmatched = append(r.unmatched, rm)
		}

		for _, entry := range entries {
			if err := r.flags.Set(rm.flag.name, entry); err != nil {
				return res, err
			}
		}
	}

	r.pending = nil
	r.keepAddedMounts()
	return res, nil
}

// match returns the entries of a spec that a removal names, in the form that docker's flag takes.
func (r *remover) match(ctx context.Context, rm removal, spec swarm.ServiceSpec) ([]string, error) {
	if rm.flag.name == "network-rm" { // specs have the ids of networks
		found, err := r.NetworkInspect(ctx, rm.value, client.NetworkInspectOptions{Scope: "swarm"})
		if err != nil {
			return nil, err
		}
		rm.value = found.Network.ID
	}

	return rm.flag.match(partsOf(spec), rm.value), nil
}

// keepAddedMounts takes the targets of --mount-add out of --mount-rm. Docker's command would remove the new mount, and
// the tasks would write their data into their containers.
func (r *remover) keepAddedMounts() {
	added, isMounts := r.flags.Lookup("mount-add").Value.(*opts.MountOpt)
	removed, isList := r.flags.Lookup("mount-rm").Value.(*opts.ListOpts)
	if !isMounts || !isList {
		return
	}

	targets := slices.DeleteFunc(slices.Clone(removed.GetSlice()), func(target string) bool {
		return slices.ContainsFunc(added.Value(), func(m mount.Mount) bool { return m.Target == target })
	})
	*removed = *opts.NewListOptsRef(&targets, nil)
}

// ServiceUpdate implements client.APIClient.
func (r *remover) ServiceUpdate(ctx context.Context, id string, opts client.ServiceUpdateOptions) (client.ServiceUpdateResult, error) {
	if r.reports {
		if err := r.reportUnmatched(ctx, opts.Spec); err != nil {
			return client.ServiceUpdateResult{}, err
		}
	}

	return r.APIClient.ServiceUpdate(ctx, id, opts)
}

// reportUnmatched returns an error or prints a warning for the values that have matched nothing. It skips those that the
// updated spec has, since a script sets an entry by removing and adding it.
func (r *remover) reportUnmatched(ctx context.Context, updated swarm.ServiceSpec) error {
	for _, rm := range r.unmatched {
		added, err := r.match(ctx, rm, updated)
		if err != nil {
			return err
		}
		if len(added) > 0 {
			continue
		}

		text := fmt.Sprintf("--%s %s: service %s has no such %s", rm.flag.name, rm.value, updated.Name, rm.flag.noun)
		if rm.flag.mustMatch {
			return fmt.Errorf("%s, so nothing was changed%s", text, rm.flag.advice)
		}
		fmt.Fprintln(r.warnings, "WARNING:", text)
	}

	return nil
}
