package nodecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/sshcontext"
	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// WarnOfLostVolumes makes docker's `node rm` or `swarm leave` warn of the kept volumes that the swarm loses. On a terminal it
// also asks, unless --force is given.
func WarnOfLostVolumes(docker command.Cli, c *cobra.Command) {
	dockerlib.Wrap(c, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		_, _ = docker.Client().Ping(cmd.Context(), client.PingOptions{}) // waits for a login; run reports its failure
		// A swarm without a leader must not hold up the command, so errors yield no warning.
		ctx, cancel := context.WithTimeout(cmd.Context(), 3*time.Second)
		defer cancel()
		var lines []string
		if len(args) == 0 {
			lines = keptHere(ctx, docker)
		}
		for _, node := range args {
			kept, _ := keptOn(ctx, docker, node)
			lines = append(lines, kept...)
		}
		for _, line := range lines {
			fmt.Fprintln(docker.Err(), sanitize.Text(line))
		}
		if force, _ := cmd.Flags().GetBool("force"); len(lines) > 0 && !force && docker.In().IsTerminal() && docker.Out().IsTerminal() {
			if err := stack.Confirm(cmd.Context(), docker); err != nil {
				return err
			}
		}
		return run(cmd, args)
	})
}

// closesFirewalls makes `node rm` take the removed nodes out of the firewalls that `node add` has opened. A failure is
// a warning, since the nodes are removed.
func closesFirewalls(docker *command.DockerCli, rm *cobra.Command) {
	dockerlib.Wrap(rm, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		before, _ := docker.Client().NodeList(cmd.Context(), client.NodeListOptions{}) // run then fails too
		err := run(cmd, args)
		mayHaveRemoved := err == nil || len(args) > 1
		if mayHaveRemoved && slices.ContainsFunc(before.Items, func(n swarm.Node) bool { return n.Spec.Labels[labels.SSH] != "" }) {
			o := new(sshcontext.HostFlags).Options(docker, nil)
			o.Out = docker.Err()
			if err := hosts.CloseFirewalls(cmd.Context(), o, before.Items, docker.Client().DaemonHost() == dockerlib.SSHHost); err != nil {
				fmt.Fprintln(docker.Err(), "WARNING:", err)
			}
		}
		return err
	})
}

// keptOn returns the lines of the warning about a node, as the managers know it.
func keptOn(ctx context.Context, docker command.Cli, ref string) ([]string, error) {
	n, err := docker.Client().NodeInspect(ctx, ref, client.NodeInspectOptions{})
	if err != nil {
		return nil, err
	}
	var all []skepapi.NodeVolume
	err = rawapi.GetJSON(ctx, docker.Client(), "/skep/volumes", &all)
	return withHeading(n.Node.Description.Hostname, advice.KeptOn(all, n.Node.ID, n.Node.Status.State == swarm.NodeStateDown)), err
}

// keptHere returns the lines of the warning about the daemon's own node. A worker knows neither services nor backups.
func keptHere(ctx context.Context, docker command.Cli) []string {
	local, _ := docker.Client().VolumeList(ctx, client.VolumeListOptions{})
	got, err := docker.Client().Info(ctx, client.InfoOptions{})
	if err != nil || got.Info.Swarm.NodeID == "" {
		return nil
	}
	if got.Info.Swarm.ControlAvailable {
		if lines, err := keptOn(ctx, docker, got.Info.Swarm.NodeID); err == nil {
			return lines
		}
	}
	var lines []string
	for _, v := range local.Items {
		lines = append(lines, advice.SetAside(v.Name, "move it first on a manager")...)
		if v.Status[cluster.StatusKept] == true && !strings.Contains(v.Name, cluster.AsideMark) {
			lines = append(lines, "Volume "+v.Name+": if a manager still lists it on this node, move it first there: skep volume move "+v.Name+" NODE")
		}
	}
	if slices.Sort(lines); len(lines) > 0 {
		lines = append(lines, "'skep volume ls --nodes' on a manager shows the last backups.")
	}
	return withHeading(got.Info.Name, lines)
}

// withHeading indents the lines about the volumes of a node below a warning. It returns nil if there are none.
func withHeading(node string, lines []string) (all []string) {
	for _, line := range lines {
		if all == nil {
			all = []string{"WARNING: " + advice.KeptHeading(node)}
		}
		all = append(all, "  "+line)
	}
	return all
}
