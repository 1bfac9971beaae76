// Package statuscmd has `skep status` and `skep timeline`, and shows the swarm's problems for other commands.
package statuscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	answerTime = 20 * time.Second
	detailTime = 2 * time.Second // for an answer that a command can do without
	// resultTime is how long a new leader needs to hear from all nodes, and to check a few sites.
	resultTime = 40 * time.Second
)

// Command returns `skep status`.
func Command(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status [OPTIONS]", Short: "Show whether the swarm and its sites work",
		Long: `Show the nodes, stacks, sites and last backups of the swarm, and each problem with its cause
and what to do. Hints say what the loss of one server would cost. Run it on any manager. It also
answers without a leader.

It also connects to the sites from this computer, to find a closed firewall or a changed
address. That does not change the exit code.

The exit code is 0 if nothing is wrong, 2 if something is, and 1 if the command cannot tell.`,
		Args: dockercli.NoArgs, ValidArgsFunction: cobra.NoFileCompletions, DisableFlagsInUseLine: true,
	}
	all := cmd.Flags().BoolP("all", "a", false, "List everything instead of summing up long lists")
	asJSON := display.FormatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		a, err := fetchResults(cmd.Context(), docker)
		if err != nil {
			return explainNoAnswer(cmd.Context(), docker, err)
		}
		a.checkSites(cmd.Context(), docker)
		r := a.report(time.Now())
		if !*asJSON {
			printer{docker.Out(), *all}.report(r)
		} else if err := json.NewEncoder(docker.Out()).Encode(r); err != nil {
			return err
		}
		switch r.State {
		case overview.Bad:
			return dockercli.StatusError{StatusCode: exitcode.NotWorking}
		case unknown:
			return dockercli.StatusError{StatusCode: exitcode.Failed}
		}
		return nil
	}
	return cmd
}

// fetchResults is fetch, but waits while nothing is wrong and the result of a check is still to come.
func fetchResults(ctx context.Context, docker command.Cli) (*answers, error) {
	a, err := fetch(ctx, docker.Client())
	if err != nil || !awaitsResults(a.problems) {
		return a, err
	}

	fmt.Fprintln(docker.Err(), "Waiting for the results of the swarm's checks...")
	for end := time.Now().Add(resultTime); time.Now().Before(end); {
		if err := poll.Sleep(ctx, detailTime); err != nil {
			return nil, err
		}

		all, err := Problems(ctx, docker.Client())
		if err != nil || !awaitsResults(all) { // fetch reports the error
			break
		}
	}

	return fetch(ctx, docker.Client())
}

func awaitsResults(all overview.Problems) bool {
	isRecent := func(p skepapi.ProblemStatus) bool { return time.Since(p.Since) < resultTime }

	return !all.Wrong() && slices.ContainsFunc(all.OfKind(health.Unknown).List, isRecent)
}

// explainNoAnswer prints the warnings of a host that has no list of problems, and returns an error that says where to ask.
func explainNoAnswer(ctx context.Context, docker command.Cli, err error) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime/4)
	defer cancel()
	host, _ := docker.Client().Info(ctx, client.InfoOptions{}) // after an error, err is all that is known
	for _, w := range host.Info.Warnings {
		fmt.Fprintln(docker.Err(), sanitize.Line(w))
	}
	switch s := host.Info.Swarm; {
	case s.LocalNodeState == swarm.LocalNodeStateInactive:
		return errors.New("this host is in no swarm: 'skep doctor' checks the host, and 'skep swarm init' starts a swarm")
	case s.LocalNodeState == swarm.LocalNodeStateActive && !s.ControlAvailable && len(s.RemoteManagers) > 0:
		return fmt.Errorf("this node is a worker: run 'skep status' on a manager, such as the one at %s, or 'skep doctor' to check this host",
			sanitize.Line(s.RemoteManagers[0].Addr))
	}
	return fmt.Errorf("the status is unknown: %w", err)
}

// Problems returns the problems of the swarm.
func Problems(ctx context.Context, api client.APIClient) (overview.Problems, error) {
	return overview.ReadProblems(ctx, func(ctx context.Context, path string, answer any) error {
		return rawapi.GetJSON(ctx, api, path, answer)
	})
}

// Warn prints a line for each error or warning of the swarm that keep selects. It prints nothing without a quick answer.
func Warn(ctx context.Context, out io.Writer, api client.APIClient, keep func(*skepapi.ProblemStatus) bool) {
	ctx, cancel := context.WithTimeout(ctx, detailTime)
	defer cancel()
	all, _ := Problems(ctx, api)
	p := printer{out: out}
	printFirst(p, all.WithoutNotes().Filter(keep).Incidents(), maxIncidents, "", func(in overview.Incident) {
		p.line("WARNING: %s: %s", in.Title, in.Reason)
	})
}

// OfInfrastructure reports whether a problem is about nodes or the whole swarm, so that it can hold up any command that waits.
func OfInfrastructure(p *skepapi.ProblemStatus) bool { return p.ServiceID == "" && p.Stack == "" }
