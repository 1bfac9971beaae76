package stack

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// fakeDocker is a command line whose daemon only has networks.
type fakeDocker struct {
	command.Cli
	client.APIClient
	in       io.ReadCloser
	out      bytes.Buffer
	terminal bool
	networks []string
	fails    map[string]error // once, by network
}

func (f *fakeDocker) Client() client.APIClient { return f }
func (f *fakeDocker) ConfigFile() *configfile.ConfigFile {
	return &configfile.ConfigFile{}
}

func (f *fakeDocker) In() *streams.In {
	in := streams.NewIn(f.in)
	in.SetIsTerminal(f.terminal)
	return in
}

func (f *fakeDocker) Out() *streams.Out {
	out := streams.NewOut(&f.out)
	out.SetIsTerminal(f.terminal)
	return out
}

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
func (f *fakeDocker) plan(context.Context) (*Deployment, error) {
	d := &Deployment{Plan: skepapi.Plan{Stack: "app"}, Want: &compose.Stack{Name: "app"}, api: f}
	for _, n := range []string{"a", "b", "c"} {
		d.Want.Networks = append(d.Want.Networks, network.CreateRequest{Name: n})
		if !slices.Contains(f.networks, n) {
			d.Steps = append(d.Steps, skepapi.PlanStep{Verb: skepapi.Create, Kind: skepapi.KindNetwork, Name: n})
		}
	}
	return d, nil
}

func TestDeploySurvivesLeaderLoss(t *testing.T) { synctest.Test(t, testLeaderLoss) }

func testLeaderLoss(t *testing.T) {
	s := plantest.New()
	deploy(t, s, "services: {web: {image: web}}", false)

	gone := errs.Unavailablef("The swarm does not have a leader.")
	f := &fakeDocker{APIClient: managerOf(t, s).start(t), fails: map[string]error{"b": gone}}
	run := runFlags{detach: true}
	err := run.carryOut(t.Context(), f, func(ctx context.Context) (*Deployment, error) {
		if len(f.networks) == 1 && f.fails["told"] == nil { // there is still no leader at the first retry
			f.fails["told"] = gone
			return nil, gone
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
	f = &fakeDocker{APIClient: managerOf(t, s).start(t), fails: map[string]error{"b": gone, "c": errs.Invalidf("no")}}
	run = runFlags{detach: true}
	if err := run.carryOut(t.Context(), f, f.plan); err == nil || len(f.networks) > 0 {
		t.Errorf("left %v, %v", f.networks, err)
	}
}

func TestObjectsStayIfTheirRevisionMayHaveArrived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangUp := func(*http.Request) any { panic(http.ErrAbortHandler) }
		f := &fakeDocker{APIClient: (&countingDaemon{answers: map[string]any{pathOf("app", "revisions"): hangUp}}).start(t)}

		run := runFlags{detach: true}
		err := run.carryOut(t.Context(), f, func(ctx context.Context) (*Deployment, error) {
			if len(f.networks) > 0 {
				return nil, errs.Invalidf("no")
			}
			return f.plan(ctx)
		})
		if !errdefs.IsInvalidArgument(err) || len(f.networks) != 3 {
			t.Errorf("left %v, %v", f.networks, err)
		}
	})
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
