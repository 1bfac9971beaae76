package stack

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/errs"
)

// fakeDocker is a command line whose daemon only has networks.
type fakeDocker struct {
	command.Cli
	client.APIClient
	in       io.ReadCloser
	out      bytes.Buffer
	networks []string
	fails    map[string]error // once, by network
}

func (f *fakeDocker) Client() client.APIClient { return f }
func (f *fakeDocker) ConfigFile() *configfile.ConfigFile {
	return &configfile.ConfigFile{}
}
func (f *fakeDocker) In() *streams.In   { return streams.NewIn(f.in) }
func (f *fakeDocker) Out() *streams.Out { return streams.NewOut(&f.out) }
func (f *fakeDocker) Err() *streams.Out { return streams.NewOut(&f.out) }

func (f *fakeDocker) NetworkCreate(_ context.Context, name string, _ client.NetworkCreateOptions) (client.NetworkCreateResult, error) {
	if err := f.fails[name]; err != nil {
		delete(f.fails, name)
		return client.NetworkCreateResult{}, err
	}
	f.networks = append(f.networks, name)
	return client.NetworkCreateResult{ID: name}, nil
}

func (f *fakeDocker) NetworkInspect(_ context.Context, id string, _ client.NetworkInspectOptions) (r client.NetworkInspectResult, err error) {
	r.Network.Name = id
	if id == "c" {
		r.Network.Options = map[string]string{"skep.waits": "its subnet overlaps"}
	}
	return r, nil
}

func (f *fakeDocker) NetworkRemove(_ context.Context, id string, _ client.NetworkRemoveOptions) (r client.NetworkRemoveResult, err error) {
	f.networks = slices.DeleteFunc(f.networks, func(n string) bool { return n == id })
	return r, nil
}

// plan plans the creation of those of the networks a, b and c that do not exist.
func (f *fakeDocker) plan(context.Context) (*deploy.Plan, *deploy.State, error) {
	if err := f.fails["plan"]; err != nil {
		delete(f.fails, "plan")
		return nil, nil, err
	}
	p := deploy.NewPlan(&compose.Stack{Name: "x"}, &deploy.State{}, false)
	for _, n := range []string{"a", "b", "c"} {
		if !slices.Contains(f.networks, n) {
			p.Add(deploy.Step{Verb: deploy.Create, Kind: deploy.KindNetwork, Name: n, Network: &network.CreateRequest{Name: n}})
		}
	}
	return p, &deploy.State{}, nil
}

func TestDeploySurvivesLeaderLoss(t *testing.T) {
	gone := errs.Unavailablef("The swarm does not have a leader.")
	f := &fakeDocker{APIClient: new(countingDaemon).start(t), fails: map[string]error{"b": gone}}
	run := runFlags{detach: true}
	err := run.carryOut(t.Context(), f, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
		if len(f.networks) == 1 && f.fails["told"] == nil { // there is still no leader at the first retry
			f.fails["told"] = gone
			return nil, nil, gone
		}
		return f.plan(ctx)
	})
	if err != nil || !slices.Equal(f.networks, []string{"a", "b", "c"}) {
		t.Errorf("networks created = %v, %v; want a, b, c; output:\n%s", f.networks, err, f.out.String())
	}

	if run.flush(f.Err()); !strings.Contains(f.out.String(), "network c waits: its subnet overlaps") {
		t.Errorf("the output does not mention the waiting network:\n%s", f.out.String())
	}

	// A later refusal removes everything that the deployment has created.
	f = &fakeDocker{APIClient: new(countingDaemon).start(t), fails: map[string]error{"b": gone, "c": errs.Invalidf("no")}}
	run = runFlags{detach: true}
	if err := run.carryOut(t.Context(), f, f.plan); err == nil || len(f.networks) > 0 {
		t.Errorf("left %v, %v", f.networks, err)
	}
}

func TestPlanTooLargeToCheckIsReported(t *testing.T) {
	for size, checked := range map[int]bool{1 << 10: true, deploy.MaxProposal: false} {
		d, warning := new(countingDaemon), ""
		const text = "services: {web: {image: busybox, environment: {A: '${A}', B: '${A}', C: '${A}'}}}"
		plan := deploy.NewPlan(stackOf(t, text, "A="+strings.Repeat("x", size/3)), &deploy.State{}, false)
		_, err := plan.Check(t.Context(), d.start(t), &deploy.State{}, func(text string) { warning = text })
		if err != nil || (d.requests["/swarm/check"] > 0) != checked || strings.Contains(warning, "too large to validate in advance") == checked {
			t.Errorf("%d bytes: requests %v, error %v, warning %q", size, d.requests, err, warning)
		}
	}
}

// A macvlan network is local to a host, so the plan is refused before anything is created, also in a diff
// and a dry run.
func TestHostLocalNetworkIsRefused(t *testing.T) {
	for driver, refused := range map[string]bool{"bridge": false, "macvlan": true, "overlay": false, `""`: false} {
		s := newSwarmed()
		text := "services: {web: {image: busybox, networks: [front]}}\nnetworks: {front: {driver: " + driver + "}}"
		err := deploy.NewPlan(deploy.WithVersionNames(stackOf(t, text), &s.State), &s.State, false).CheckPossible()
		if (err != nil) != refused || refused && err.Error() != "network app_front: the driver "+driver+" makes a network of one host, which services cannot use: leave it out, and it is an overlay network" {
			t.Errorf("%s: %v", driver, err)
		}
	}
}

// One Ctrl-C, which cancels the context, ends the command while it reads the files.
func TestConfigEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, typed := io.Pipe()
		cmd := configCommand(&fakeDocker{in: in}, reader.Read)
		cmd.SetArgs([]string{"-c", "-"})
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		ctx, interrupt := context.WithCancelCause(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- cmd.ExecuteContext(ctx) }()
		synctest.Wait() // it waits for the file
		signal := errors.New("interrupted")
		interrupt(signal)
		synctest.Wait()
		select {
		case err := <-ended:
			if !errors.Is(err, signal) {
				t.Errorf("got %v, want the context's cause", err)
			}
		default:
			t.Error("still running after its context ended")
		}
		typed.Close()
	})
}
