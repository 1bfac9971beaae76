package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// removeWithVolumes removes stacks and their volumes. It removes nothing unless the user agrees.
func (f removeFlags) removeWithVolumes(ctx context.Context, docker command.Cli, stacks []string) error {
	api := docker.Client()
	plan, err := readVolumeRemoval(ctx, api, stacks, f.keptVolumes)
	if err != nil {
		return err
	}

	for _, note := range plan.notes {
		fmt.Fprintln(docker.Err(), sanitize.Text(note))
	}
	if len(plan.removed) > 0 {
		if err := confirmVolumeRemoval(ctx, docker, plan.removed, f.yes); err != nil {
			return err
		}
	}

	for _, stack := range stacks {
		if err := f.removeStack(ctx, callerOf(docker), stack); err != nil {
			return fmt.Errorf("%w; no volume was removed", err)
		}
	}

	var failures []error
	for _, v := range plan.removed {
		name := sanitize.Text("volume " + v.Name + " on node " + v.Node)
		fmt.Fprintln(docker.Out(), "Removing", name)
		if err := removeVolume(ctx, api, v); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			failures = append(failures, fmt.Errorf("%s was not removed: %w", name, err))
		}
	}
	return errors.Join(failures...)
}

// volumeRemoval is what the removal of stacks does with their volumes.
type volumeRemoval struct {
	removed []skepapi.NodeVolume
	kept    []string // the names of the others that have the label of one of the stacks
	notes   []string // say why volumes stay
}

// readVolumeRemoval plans the removal of the volumes of stacks, apart from those with the names in spared.
func readVolumeRemoval(ctx context.Context, api client.APIClient, stacks, spared []string) (plan volumeRemoval, _ error) {
	var all []skepapi.NodeVolume
	if err := rawapi.GetJSON(ctx, api, "/skep/volumes?size=1", &all); err != nil {
		return plan, err
	}
	services, err := api.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return plan, err
	}

	all = slices.DeleteFunc(all, func(v skepapi.NodeVolume) bool { return slices.Contains(spared, v.Name) })
	plan.removed, plan.notes = planVolumeRemoval(stacks, all, services.Items)

	for _, v := range all {
		goes := slices.ContainsFunc(plan.removed, func(x skepapi.NodeVolume) bool { return x.Name == v.Name })
		if !goes && slices.Contains(stacks, v.Labels[cluster.LabelStack]) && !slices.Contains(plan.kept, v.Name) {
			plan.kept = append(plan.kept, v.Name)
		}
	}

	return plan, nil
}

// planVolumeRemoval returns the volumes that the stacks have created and that nothing else needs, and a note for each
// of their other volumes.
func planVolumeRemoval(stacks []string, all []skepapi.NodeVolume, services []swarm.Service) (volumes []skepapi.NodeVolume, notes []string) {
	own := func(of map[string]string) bool { return slices.Contains(stacks, of[cluster.LabelStack]) }
	reasons, mounted := map[string]string{}, map[string]bool{} // by volume
	for _, s := range services {
		if s.Spec.Labels[labels.HookOf] != "" {
			continue // it goes with its service, and has the same mounts
		}
		for _, m := range cluster.MountsOf(&s.Spec) {
			switch {
			case m.Type != mount.TypeVolume || m.Source == "":
				continue
			case !own(s.Spec.Labels):
				reasons[m.Source] = "service " + s.Spec.Name + " uses it"
				continue
			case m.VolumeOptions == nil || !own(m.VolumeOptions.Labels):
				reasons[m.Source] = "it is external"
			case !cluster.OnNodeDisk(m):
				notes = append(notes, "Volume "+m.Source+" stays: it has a driver or driver options.")
			}
			mounted[m.Source] = true
		}
		for _, v := range all { // the name in a spec may be a template
			if !own(s.Spec.Labels) && slices.Contains(v.Services, s.Spec.Name) {
				reasons[v.Name] = "service " + s.Spec.Name + " uses it"
			}
		}
	}
	for _, v := range all {
		if own(v.Labels) && reasons[v.Name] == "" {
			volumes = append(volumes, v)
		} else if own(v.Labels) || mounted[v.Name] {
			notes = append(notes, fmt.Sprintf("Volume %s on node %s stays: %s.", v.Name, v.Node, cmp.Or(reasons[v.Name], "the stack did not create it")))
		}
	}
	slices.Sort(notes)
	return volumes, slices.Compact(notes)
}

// confirmVolumeRemoval lists volumes, and returns an error unless yes is set or the user agrees.
func confirmVolumeRemoval(ctx context.Context, docker command.Cli, volumes []skepapi.NodeVolume, yes bool) error {
	if err := listVolumes(docker.Out(), volumes); err != nil || yes {
		return err
	}
	if !docker.In().IsTerminal() {
		return errors.New("nothing was removed: without a terminal, --volumes needs --yes")
	}
	return Ask(ctx, docker, "Remove the stack and delete the data in "+english.Count(len(volumes), "volume")+"?")
}

func listVolumes(out io.Writer, volumes []skepapi.NodeVolume) error {
	w := display.Table(out, "VOLUME NAME\tNODE\tSIZE\tLAST BACKUP\tNOTE")
	for _, v := range volumes {
		size, backup := "-", "never"
		if v.Size >= 0 {
			size = display.Size(v.Size)
		}
		if !v.LastBackup.IsZero() {
			backup = display.Ago(v.LastBackup, time.Now())
		}
		if v.Directory != "" {
			v.Note = "the directory " + v.Directory + " stays"
		}
		fmt.Fprintln(w, sanitize.Text(strings.Join([]string{v.Name, v.Node, size, backup, v.Note}, "\t")))
	}
	return w.Flush()
}

// releaseTime is how long a node may take to remove the containers of tasks that have ended.
const releaseTime = 15 * time.Second

// removeVolume removes a volume as soon as the containers of its removed stack have released it.
func removeVolume(ctx context.Context, api client.APIClient, v skepapi.NodeVolume) error {
	stopping := func(t swarm.Task) bool {
		c := t.Spec.ContainerSpec
		return !readiness.Wanted(t) && !readiness.Ended(t) && c != nil && c.Labels[cluster.LabelStack] == v.Labels[cluster.LabelStack]
	}
	deadline := time.Now().Add(releaseTime)
	return poll.Until(ctx, taskwait.PollInterval, func() (bool, error) {
		if n, err := api.NodeInspect(ctx, v.NodeID, client.NodeInspectOptions{}); err == nil && n.Node.Status.State == swarm.NodeStateDown {
			return false, errors.New("the node is down, and must be back or removed first")
		}
		err := rawapi.CallJSON(ctx, api, "DELETE", "/skep/volumes/"+v.Name+"?node="+url.QueryEscape(v.NodeID), nil, nil)
		if err == nil || errdefs.IsNotFound(err) {
			return true, nil
		}
		tasks, _ := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("node", v.NodeID)}) // none after an error
		if slices.ContainsFunc(tasks.Items, stopping) {
			deadline = time.Now().Add(releaseTime)
		}
		if errdefs.IsPermissionDenied(err) || time.Now().After(deadline) {
			return false, err
		}
		return false, nil
	})
}
