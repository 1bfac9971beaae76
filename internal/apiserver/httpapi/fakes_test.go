package httpapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	apiimage "github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/storage"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/apiserver/doctor"
	"github.com/skep-dev/skep/internal/apiserver/networks"
	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// fakeEngine is an engine with one container, "box". A test sets its behaviour. Methods that it does not
// implement panic.
type fakeEngine struct {
	Engine
	tty     bool
	state   container.State
	list    []container.Summary
	created engine.CreateRequest
	stopped *engine.StopOptions
	waited  container.WaitCondition
	waits   chan engine.WaitResult
	logs    []engine.LogEntry
	logErr  error
	asked   engine.LogsOptions
	attach  func(context.Context, engine.AttachOptions) error
	exec    func(detach bool, size *[2]uint, st engine.Streams, ready func()) error
	events  []events.Message

	task      string // the swarm's task of the container
	port      func(port uint16) (net.Conn, error)
	copied    []string
	committed engine.CommitOptions
}

func (f *fakeEngine) find(ref string) error {
	if ref != "box" {
		return errs.NotFoundf("No such container: %s", ref)
	}
	return nil
}

func (f *fakeEngine) Inspect(_ context.Context, ref string, _ bool) (container.InspectResponse, error) {
	state := f.state
	return container.InspectResponse{
		ID: "b0", State: &state, Config: &container.Config{Tty: f.tty, Hostname: "host"}, Driver: "overlayfs", Storage: &storage.Storage{},
		NetworkSettings: &container.NetworkSettings{Networks: map[string]*network.EndpointSettings{"bridge": {}, "front": {Aliases: []string{"b"}}}},
	}, f.find(ref)
}

func (f *fakeEngine) RequestedMAC(string) string { return "" }

func (f *fakeEngine) List(_ context.Context, opts engine.ListOptions) ([]container.Summary, error) {
	if !opts.All {
		return nil, nil
	}
	return slices.Clone(f.list), nil
}

func (f *fakeEngine) Create(_ context.Context, req engine.CreateRequest) (container.CreateResponse, error) {
	f.created = req
	if req.Request.Config.Image == "absent" {
		return container.CreateResponse{}, errs.NotFoundf("No such image: absent:latest")
	}
	return container.CreateResponse{ID: "b0"}, nil
}

func (f *fakeEngine) Start(_ context.Context, ref string) error { return f.find(ref) }

func (f *fakeEngine) Stop(_ context.Context, ref string, opts engine.StopOptions) error {
	f.stopped = &opts
	return f.find(ref)
}

func (f *fakeEngine) Wait(_ context.Context, ref string, cond container.WaitCondition) (<-chan engine.WaitResult, error) {
	f.waited = cond
	return f.waits, f.find(ref)
}

func (f *fakeEngine) Logs(_ context.Context, ref string, opts engine.LogsOptions, head func(bool), yield func(engine.LogEntry) error) error {
	if err := f.find(ref); err != nil {
		return err
	}
	f.asked = opts
	head(f.tty)
	for _, e := range f.logs {
		if err := yield(e); err != nil {
			return err
		}
	}
	return f.logErr
}

// CopyFrom sends the path. For /half it fails in the middle.
func (f *fakeEngine) CopyFrom(_ context.Context, ref, path string, w io.Writer, head func(container.PathStat)) error {
	if err := f.find(ref); err != nil {
		return err
	}
	head(container.PathStat{Name: path, Size: 7, Mode: 0o600})
	if path != "/half" {
		_, err := io.WriteString(w, path)
		return err
	}
	_, err := io.WriteString(w, path+strings.Repeat(".", 64<<10)) // more than net/http buffers
	return errors.Join(err, errors.New("the rest is lost"))
}

func (f *fakeEngine) StatPath(_ context.Context, ref, path string) (container.PathStat, error) {
	return container.PathStat{Name: path, LinkTarget: "/to"}, f.find(ref)
}

func (f *fakeEngine) CopyTo(_ context.Context, ref, path string, tar io.Reader, opts engine.CopyOptions) error {
	raw, err := io.ReadAll(tar)
	f.copied = append(f.copied, fmt.Sprintf("%s %s %+v", path, raw, opts))
	return errors.Join(err, f.find(ref))
}

func (f *fakeEngine) Commit(_ context.Context, ref string, opts engine.CommitOptions) (string, error) {
	f.committed = opts
	return "sha256:aa", f.find(ref)
}

func (f *fakeEngine) Attach(ctx context.Context, _ string, opts engine.AttachOptions) error {
	return f.attach(ctx, opts)
}

func (f *fakeEngine) TaskOf(ref string) (string, error) { return f.task, f.find(ref) }

func (f *fakeEngine) DialPort(_ context.Context, ref string, port uint16) (net.Conn, error) {
	if err := f.find(ref); err != nil {
		return nil, err
	}
	return f.port(port)
}

func (f *fakeEngine) ExecCreate(_ context.Context, ref string, _ container.ExecCreateRequest) (string, error) {
	return "e1", f.find(ref)
}

func (f *fakeEngine) ExecInspect(context.Context, string) (container.ExecInspectResponse, error) {
	return container.ExecInspectResponse{ContainerID: "box", OpenStdin: true, OpenStdout: true, OpenStderr: true}, nil
}

func (f *fakeEngine) ExecStart(_ context.Context, _ string, detach bool, size *[2]uint, st engine.Streams, ready func()) error {
	return f.exec(detach, size, st, ready)
}

// fakeImages records the calls.
type fakeImages struct {
	ImageStore
	calls []string
	pull  func(ref string, p image.Progress) error
}

func (f *fakeImages) Pull(_ context.Context, ref string, _ *ocispec.Platform, _ *registry.AuthConfig, p image.Progress) error {
	return f.pull(ref, p)
}

func (f *fakeImages) Inspect(_ context.Context, ref string, _ image.InspectOptions) (img image.Inspected, err error) {
	f.calls = append(f.calls, "inspect "+ref)
	img.InspectResponse = apiimage.InspectResponse{ID: "sha256:aa", Config: &dockerspec.DockerOCIImageConfig{}, GraphDriver: &storage.DriverData{Name: "overlayfs"}}
	return img, nil
}

func (*fakeImages) Attestations(context.Context, string, image.AttestationOptions) ([]apiimage.AttestationStatement, error) {
	return nil, nil
}

func (f *fakeImages) Tag(_ context.Context, ref, target string) error {
	f.calls = append(f.calls, "tag "+ref+" "+target)
	return nil
}

func (f *fakeImages) List(context.Context, image.ListOptions) ([]apiimage.Summary, error) {
	return []apiimage.Summary{{ID: "sha256:aa", RepoTags: []string{"a:1"}, Size: 7, Containers: 1, Descriptor: &ocispec.Descriptor{}}, {ID: "sha256:bb"}}, nil
}

func (f *fakeImages) Save(_ context.Context, refs []string, w io.Writer, _ ...ocispec.Platform) error {
	if len(refs) == 0 {
		return errs.Invalidf("no image named")
	}
	_, err := io.WriteString(w, strings.Join(refs, ","))
	return err
}

// serve starts a server with fakes, and a client with the newest API version.
func serve(t *testing.T, e *fakeEngine, i *fakeImages) (*httptest.Server, *client.Client) {
	t.Helper()
	return serveAll(t, e, i, &fakeBuilds{})
}

func serveBuilds(t *testing.T, b *fakeBuilds) (*httptest.Server, *client.Client) {
	t.Helper()
	return serveAll(t, &fakeEngine{}, &fakeImages{}, b)
}

func serveAll(t *testing.T, e *fakeEngine, i *fakeImages, b Builder) (*httptest.Server, *client.Client) {
	t.Helper()
	told := eventbus.New()
	for _, m := range e.events {
		told.Publish(m.Type, m.Action, m.Actor)
	}
	s := &Server{
		Host: Host{ID: "h", Version: "1"}, Events: told, Engine: e, Images: i, Builds: b, Networks: &networks.Networks{},
		Member: noMember{}, Logs: noMember{}, Doctor: noMember{}, Usage: noMember{}, Disks: noMember{},
		Control: noControl, Grants: noGrants, Gateway: noGateway,
		Data: noData, Alerts: noAlerts, Reboots: noReboots, Stacks: noStacks, GitDeploys: noGit,
		ManagedPlugins: noPlugins{}, SwarmPlugins: noPlugins{}, Log: slog.New(slog.DiscardHandler),
	}
	srv := httptest.NewServer(s.Handler())
	t.Cleanup(srv.Close)
	c, err := client.New(client.WithHost("tcp://" + srv.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return srv, c
}

// noMember is a node that is not in a swarm.
type noMember struct{}

func (noMember) Info(context.Context) swarm.Info {
	return swarm.Info{LocalNodeState: swarm.LocalNodeStateInactive}
}
func (noMember) Init(context.Context, swarm.InitRequest) (string, error) {
	return "", errs.NotImplementedf("this daemon cannot start a swarm")
}
func (noMember) Join(context.Context, swarm.JoinRequest) error {
	return errs.NotImplementedf("this daemon cannot join a swarm")
}
func (noMember) Leave(context.Context, bool) error {
	return errs.Unavailablef("This node is not part of a swarm")
}
func (noMember) Unlock(context.Context, string) error {
	return errs.Unavailablef("This node is not part of a swarm")
}

func (noMember) Recover(context.Context, skepapi.RecoveryRequest) (skepapi.RecoveryPlan, error) {
	return skepapi.RecoveryPlan{}, errNotManager()
}

func (noMember) Backup(context.Context, io.Writer) error { return errNotManager() }
func (noMember) Restore(_ context.Context, r io.Reader, _ swarm.InitRequest) (string, error) {
	_, err := io.Copy(io.Discard, r)
	return "", errors.Join(err, errs.Invalidf("the backup cannot be restored"))
}

func (noMember) Logs(context.Context, string, string, servicelogs.Options, func(bool), func(servicelogs.Entry) error) error {
	return errNotManager()
}

func (noMember) Trace(context.Context, string) ([]skepapi.Step, error, error) {
	return nil, nil, errNotManager()
}

func (noMember) Examine(context.Context, []skepapi.ProblemStatus) []doctor.Finding { return nil }
func (noMember) ExamineNetwork(context.Context, []skepapi.ProblemStatus) ([]doctor.Finding, error) {
	return nil, nil
}

func (noMember) Usage(_ context.Context, q skepapi.UsageQuery) (skepapi.Usage, error) {
	return skepapi.Usage{Step: 10, Nodes: []skepapi.NodeUsage{{ID: strings.Join(q.Nodes, " ")}}}, nil
}

func (noMember) Figures(_ context.Context, q nodeapi.FigureQuery, _ string, rights *cluster.ClientRights) (skepapi.Figures, error) {
	if rights != nil && rights.Scoped() {
		return skepapi.Figures{Step: 60 * q.Minutes, Missing: rights.Stacks}, nil
	}
	return skepapi.Figures{Step: 60 * q.Minutes, Missing: []string{own, foreign}}, nil
}

func (noMember) Requests(_ context.Context, _ nodeapi.RequestQuery, _ string, rights *cluster.ClientRights) (skepapi.Requests, error) {
	if rights != nil && rights.Scoped() {
		return skepapi.Requests{Missing: rights.Stacks}, nil
	}

	return skepapi.Requests{Missing: []string{own, foreign}}, nil
}

func (noMember) Disks(context.Context, nodeapi.DiskQuery) ([]skepapi.NodeDisk, error) {
	return nil, errNotManager()
}

func noData() (Data, error)       { return nil, errNotManager() }
func noGit() (GitDeploys, error)  { return nil, errNotManager() }
func noStacks() (Stacks, error)   { return nil, errNotManager() }
func noReboots() (Reboots, error) { return nil, errNotManager() }
func noAlerts() (Alerts, error)   { return nil, errNotManager() }
func noControl() (Control, error) { return Control{}, errNotManager() }
func noGateway() (Gateway, error) { return nil, errNotManager() }
func noGrants() (Grants, error)   { return nil, errNotManager() }

func errNotManager() error {
	return errs.Unavailablef(`This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.`)
}
