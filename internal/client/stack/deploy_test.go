package stack

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/config/types"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// fakeDocker is a command line whose daemon only has networks.
type fakeDocker struct {
	command.Cli
	client.APIClient
	in       io.ReadCloser
	out      bytes.Buffer
	networks []string
	fails    map[string]error // once, by network
	logins   map[string]types.AuthConfig
	updates  []client.ServiceUpdateOptions
	image    string // of every service
}

func (f *fakeDocker) Client() client.APIClient { return f }
func (f *fakeDocker) ConfigFile() *configfile.ConfigFile {
	return &configfile.ConfigFile{AuthConfigs: f.logins}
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

func (f *fakeDocker) ServiceInspect(_ context.Context, id string, _ client.ServiceInspectOptions) (r client.ServiceInspectResult, err error) {
	r.Service = swarm.Service{ID: id, Meta: swarm.Meta{Version: swarm.Version{Index: 7}}, Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "as it is"}}}
	r.Service.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: f.image}
	return r, nil
}

func (f *fakeDocker) ServiceUpdate(_ context.Context, _ string, o client.ServiceUpdateOptions) (r client.ServiceUpdateResult, err error) {
	f.updates = append(f.updates, o)
	return r, nil
}

func (f *fakeDocker) ConfigInspect(context.Context, string, client.ConfigInspectOptions) (r client.ConfigInspectResult, err error) {
	return r, errs.NotFoundf("no such config")
}

// plan plans the creation of those of the networks a, b and c that do not exist.
func (f *fakeDocker) plan(context.Context) (*deploy.Plan, *deploy.State, error) {
	if err := f.fails["plan"]; err != nil {
		delete(f.fails, "plan")
		return nil, nil, err
	}
	p := &deploy.Plan{Stack: &compose.Stack{Name: "x"}}
	for _, n := range []string{"a", "b", "c"} {
		if !slices.Contains(f.networks, n) {
			p.Add(deploy.Step{Verb: deploy.Create, Kind: deploy.KindNetwork, Name: n, Network: &network.CreateRequest{Name: n}})
		}
	}
	return p, &deploy.State{}, nil
}

func TestDeploySurvivesLeaderLoss(t *testing.T) {
	gone := errs.Unavailablef("The swarm does not have a leader.")
	f := &fakeDocker{fails: map[string]error{"b": gone}}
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

	if !strings.Contains(f.out.String(), "network c waits: its subnet overlaps") {
		t.Errorf("the output does not mention the waiting network:\n%s", f.out.String())
	}

	// A later refusal removes everything that the deployment has created.
	f = &fakeDocker{fails: map[string]error{"b": gone, "c": errs.Invalidf("no")}}
	run = runFlags{detach: true}
	if err := run.carryOut(t.Context(), f, f.plan); err == nil || len(f.networks) > 0 {
		t.Errorf("left %v, %v", f.networks, err)
	}
}

func TestAnInterruptedWaitForADependencySaysWhatIsLeft(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var out bytes.Buffer
	a := &deploy.Applier{Out: &out, Next: func(context.Context, []deploy.Step) (int, error) { cancel(); return 0, errors.New("") }}
	err := a.Apply(ctx, &deploy.Plan{Steps: []deploy.Step{{Verb: deploy.Create, Kind: deploy.KindService, Name: "web"}}})
	if !errors.Is(err, context.Canceled) || !strings.HasSuffix(err.Error(), "create service web: deploy again to complete it") || out.Len() > 0 {
		t.Errorf("error %q, output %q", err, out.String())
	}
}

// oldManager refuses the label of outcomes, as managers of 1.0 do.
type oldManager struct {
	client.APIClient
	created []swarm.ConfigSpec
}

func (m *oldManager) ConfigCreate(_ context.Context, opts client.ConfigCreateOptions) (client.ConfigCreateResult, error) {
	if _, marked := opts.Spec.Labels[labels.StackOutcome]; marked {
		return client.ConfigCreateResult{}, errs.Invalidf("unknown label")
	}
	m.created = append(m.created, opts.Spec)
	return client.ConfigCreateResult{}, nil
}

func TestAnOldManagerGetsARevisionWithoutAMark(t *testing.T) {
	m, a := &oldManager{}, deploy.NewApplier(&deploy.State{})
	a.API = m
	err := a.CreateRevision(t.Context(), swarm.ConfigSpec{Annotations: swarm.Annotations{Labels: map[string]string{deploy.LabelRevision: "1"}}})
	if err != nil || len(m.created) != 1 {
		t.Errorf("created %v: %v", m.created, err)
	}
}

// New credentials are sent for unchanged services and change nothing else. Without credentials, services
// keep their old ones. Jobs do not run again.
func TestADeploySendsNewCredentials(t *testing.T) {
	text := "services: {web: {image: registry.example/web}, public: {image: busybox}, once: {image: registry.example/once, deploy: {mode: replicated-job}}}"
	s := newSwarmed()
	s.deploy(t, text, false)
	plan := deploy.NewPlan(deploy.WithVersionNames(stackOf(t, text), &s.State), &s.State, false)
	if plan.Changes() {
		t.Fatalf("the plan changes something:\n%s", told(plan))
	}
	plan.RevisionName = "" // the fake takes no reports
	for _, sends := range []bool{false, true} {
		f := &fakeDocker{logins: map[string]types.AuthConfig{"registry.example": {Username: "u", Password: "new"}}, image: "registry.example/web:2"}
		run := runFlags{detach: true, sendAuth: sends}
		if err := run.carryOut(t.Context(), f, func(context.Context) (*deploy.Plan, *deploy.State, error) { return plan, &s.State, nil }); err != nil {
			t.Fatal(err)
		}
		if !sends {
			if len(f.updates) > 0 {
				t.Errorf("updates without --with-registry-auth = %+v, want none", f.updates)
			}
			continue
		}
		if len(f.updates) != 1 || f.updates[0].Spec.Name != "as it is" || f.updates[0].Version.Index != 7 {
			t.Fatalf("updates = %+v, want one with the unchanged spec at version 7", f.updates)
		}
		if auth, err := authconfig.Decode(f.updates[0].EncodedRegistryAuth); err != nil || auth.Password != "new" {
			t.Errorf("credentials sent = %+v, %v; want the new password", auth, err)
		}
		f.image = "other.example/web" // another client has changed the service since the plan
		if err := run.carryOut(t.Context(), f, func(context.Context) (*deploy.Plan, *deploy.State, error) { return plan, &s.State, nil }); err == nil || len(f.updates) > 1 {
			t.Errorf("the credentials go to another registry: %v", err)
		}
	}
}

func TestPlanTooLargeToCheckIsReported(t *testing.T) {
	for size, checked := range map[int]bool{1 << 10: true, maxProposal: false} {
		f, digestsResolved := &fakeDocker{}, false
		const text = "services: {web: {image: busybox, environment: {A: '${A}', B: '${A}', C: '${A}'}}}"
		plan := deploy.NewPlan(stackOf(t, text, "A="+strings.Repeat("x", size/3)), &deploy.State{}, false)
		err := checkPlan(t.Context(), plan, f, func(_ context.Context, _ command.Cli, _, path string, _ url.Values, _ io.Reader) (io.ReadCloser, error) {
			digestsResolved = path == "/swarm/check"
			return io.NopCloser(strings.NewReader("")), nil
		}, &deploy.State{})
		if err != nil || digestsResolved != checked || strings.Contains(f.out.String(), "too large to validate in advance") == checked {
			t.Errorf("%d bytes: validated = %t, error %v, unexpected output %q", size, digestsResolved, err, f.out.String())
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
