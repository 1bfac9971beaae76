// Package containers is a container engine without a kernel, for simulated machines. A shell interpreter runs the
// command of a container on the fake clock of testing/synctest. Records, lists and volumes are those of the real engine.
package containers

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"
	apivolume "github.com/moby/moby/api/types/volume"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/dbguard"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/sim/lan"
	"github.com/skep-dev/skep/internal/statustext"
)

// Engine has the containers of one host. They keep running while its daemon restarts.
type Engine struct {
	// Engine is nil, so a call that is not simulated panics. The API reports that as an error with the route.
	httpapi.Engine

	Records *record.Store
	Volumes *volume.Store
	Events  *eventbus.Bus
	Images  Images

	// Hostname and Addr are those of the host in LAN.
	Hostname string
	Addr     netip.Addr
	LAN      *lan.LAN
	// Feed is the address in LAN at which the daemon serves its gateway.
	Feed netip.AddrPort
	// Handlers has an http.Handler for each name that the flag -handler of webserver may have.
	Handlers *sync.Map

	databases dbguard.Guard
	guardOnce sync.Once

	processes sync.Map // a *process for the PID of each running container
	lastPID   atomic.Int32

	boxes sync.Map // a *box for the id of each container
	execs sync.Map // a container.ExecInspectResponse for the id of each exec
}

func newID() string { return digest.FromString(rand.Text()).Encoded() }

func (e *Engine) find(ref string) (*box, error) {
	entry, err := e.Records.Find(ref)
	if err != nil {
		return nil, err
	}
	b, _ := e.boxes.Load(entry.ID)
	return b.(*box), nil
}

// Create creates a container and its missing volumes.
func (e *Engine) Create(ctx context.Context, req engine.CreateRequest) (none container.CreateResponse, err error) {
	conf, id := req.Request.Config, newID()
	img, err := e.Images.Resolve(ctx, conf.Image)
	if err != nil {
		return none, err
	}
	conf.Hostname = cmp.Or(conf.Hostname, id[:12])
	args := slices.Concat(conf.Entrypoint, conf.Cmd)
	if len(args) == 0 {
		args = img.Config.Config.Cmd
	}
	if len(conf.Entrypoint) == 0 {
		args = slices.Concat(img.Config.Config.Entrypoint, args)
	} else if slices.Equal(conf.Entrypoint, []string{""}) {
		args = conf.Cmd
	}
	rec := record.Record{
		ID: id, Name: cmp.Or(req.Name, id[:12]), Created: time.Now(), Swarm: req.Swarm, ImageID: img.ID, ImageName: conf.Image,
		Config: conf, HostConfig: cmp.Or(req.Request.HostConfig, &container.HostConfig{}), Path: args[0], Args: args[1:],
		State: record.State{Status: container.StateCreated},
	}
	if rec.Mounts, err = e.mounts(ctx, rec); err != nil {
		return none, err
	}
	if err := e.Records.Reserve(rec.Name, id); err != nil {
		return none, err
	}
	b := newBox(e.Records.Entry(rec), e.Records.File(id, "rootfs"), e, addresses(req.Request))
	b.links = req.Links
	e.boxes.Store(id, b)
	e.Records.Add(b.Entry)
	b.publish(events.ActionCreate)
	return container.CreateResponse{ID: id}, errors.Join(e.unmount(ctx, b), os.MkdirAll(filepath.Join(b.root, "tmp"), 0o700))
}

// addresses returns the addresses that the swarm has given a container.
func addresses(req container.CreateRequest) (all []netip.Addr) {
	if req.NetworkingConfig == nil {
		return nil
	}
	for _, endpoint := range req.NetworkingConfig.EndpointsConfig {
		if endpoint != nil && endpoint.IPAMConfig != nil {
			all = append(all, endpoint.IPAMConfig.IPv4Address)
		}
	}
	return all
}

// mounts returns the mounts of a new container, with the directories of its volumes.
func (e *Engine) mounts(ctx context.Context, rec record.Record) ([]record.Mount, error) {
	all, err := spec.Mounts(rec.HostConfig)
	for i, m := range all {
		if m.Type == mount.TypeImage {
			m.Name = m.Spec.Source
			_, m.Source, _ = strings.Cut(m.Name, "@")         // the id of the image with the shipped files
			if m, _ = spec.CopyMount(rec, m); m.Files == "" { // it has no writable copy, so it reads the unpacked files
				m.Source = filepath.Join(e.Images.Files, m.Source)
			}
		}
		if all[i] = m; m.Type != mount.TypeVolume {
			continue
		}
		req := apivolume.CreateRequest{Name: m.Name}
		if o := m.Spec.VolumeOptions; o != nil {
			req.Labels = o.Labels
		}
		v, err := e.Volumes.Hold(ctx, req, rec.ID)
		if err != nil {
			return nil, err
		}
		all[i].Name, all[i].Driver, all[i].Source = v.Name, v.Driver, v.Mountpoint
		// An empty volume with LabelSeed is filled with the shipped files that the label names.
		if _, seed, seeded := strings.Cut(req.Labels[cluster.LabelSeed], "@"); seeded {
			if content, _ := os.ReadDir(v.Mountpoint); len(content) == 0 {
				if err := os.CopyFS(v.Mountpoint, os.DirFS(filepath.Join(e.Images.Files, seed, cluster.FilesDir))); err != nil {
					return nil, err
				}
			}
		}
	}
	return all, err
}

// Start starts a container unless it runs.
func (e *Engine) Start(ctx context.Context, ref string) error {
	b, err := e.find(ref)
	if err != nil {
		return err
	}
	e.guardOnce.Do(func() { e.databases.Records, e.databases.Volumes = e.Records, volume.Contents{Store: e.Volumes} })
	started, err := e.databases.Admit(b.View())
	if err != nil {
		return err
	}
	defer started()
	mounts := slices.Clone(b.View().Mounts)
	for i, m := range mounts {
		if m.Type != mount.TypeVolume {
			continue
		} else if _, err := e.Volumes.Mount(ctx, m.Name, b.ID); err != nil {
			return err
		} else if m.Files == "" {
			continue
		}
		tree, err := volume.Contents{Store: e.Volumes}.StartCopy(ctx, m.Name, b.ID, spec.CopySource(b.View(), m, filepath.Join(e.Images.Files, m.Files)))
		if err != nil {
			return err
		}
		mounts[i] = spec.InTree(m, tree)
	}
	b.change(func() { b.Rec.Mounts = mounts })
	return b.start(func() {
		_ = e.unmount(context.Background(), b) // Remove tries again
		if b.View().HostConfig.AutoRemove {
			_ = e.Remove(context.Background(), b.ID, engine.RemoveOptions{}) // a client may have removed it
		}
	})
}

// Stop ends a container. Unless its program handles SIGTERM, that takes no time.
func (e *Engine) Stop(ctx context.Context, ref string, opts engine.StopOptions) error {
	b, err := e.find(ref)
	if err != nil {
		return err
	}

	const defaultTimeout = 10
	seconds := cmp.Or(opts.Timeout, b.View().Config.StopTimeout, new(defaultTimeout))
	return b.stop(ctx, time.Duration(*seconds)*time.Second)
}

// Kill ends a container with SIGKILL.
func (e *Engine) Kill(_ context.Context, ref, _ string) error {
	b, err := e.find(ref)
	if err == nil && !b.kill() {
		return record.NotRunning(b.ID)
	}
	return err
}

// Remove removes a container.
func (e *Engine) Remove(ctx context.Context, ref string, opts engine.RemoveOptions) error {
	b, err := e.find(ref)
	if err != nil {
		return err
	}
	if b.View().State.Running() && !opts.Force {
		return errs.Conflictf("container %s is running", ref)
	}
	b.kill()
	e.Records.Drop(b.ID)
	err = e.unmount(ctx, b)
	b.change(func() { b.removed = true })
	b.publish(events.ActionDestroy)
	return err
}

func (e *Engine) unmount(ctx context.Context, b *box) (err error) {
	for _, m := range b.View().Mounts {
		if m.Type == mount.TypeVolume {
			err = errors.Join(err, e.Volumes.Unmount(ctx, m.Name, b.ID))
		}
	}
	return err
}

// PowerOff ends all containers. If orderly is set, they count as stopped by the shutdown of the host.
func (e *Engine) PowerOff(orderly bool) {
	for _, value := range e.boxes.Range {
		b := value.(*box)
		b.change(func() {
			if s := &b.Rec.State; s.Running() && orderly {
				s.Halted = true
			} else if s.Running() {
				s.Error = statustext.HostWentDown
			}
		})
		b.kill()
	}
}

// Halted reports whether the shutdown of the host has stopped a container.
func (e *Engine) Halted(ref string) bool {
	b, err := e.find(ref)
	return err == nil && b.View().State.Halted
}

// Gone returns a channel that is closed when the container does not run.
func (e *Engine) Gone(ref string) (<-chan struct{}, error) {
	b, err := e.find(ref)
	if err != nil {
		return nil, err
	}
	b.Mu.Lock()
	defer b.Mu.Unlock()
	return b.exited, nil
}

// Wait returns a channel that yields one result when the condition is met.
func (e *Engine) Wait(ctx context.Context, ref string, cond container.WaitCondition) (<-chan engine.WaitResult, error) {
	b, err := e.find(ref)
	if err != nil {
		return nil, err
	}
	result, lastExit := make(chan engine.WaitResult, 1), b.View().State.Finished
	go func() {
		b.await(ctx, func() bool {
			switch cond {
			case container.WaitConditionRemoved:
				return b.removed
			case container.WaitConditionNextExit:
				return b.removed || b.Rec.State.Finished.After(lastExit)
			}
			return !b.Rec.State.Running()
		})
		result <- engine.WaitResult{ExitCode: b.View().State.ExitCode}
	}()
	return result, nil
}

// Inspect describes a container.
func (e *Engine) Inspect(_ context.Context, ref string, _ bool) (container.InspectResponse, error) {
	b, err := e.find(ref)
	if err != nil {
		return container.InspectResponse{}, err
	}
	rec := b.View()
	return container.InspectResponse{
		ID: rec.ID, Name: "/" + rec.Name, Created: rec.Created.Format(time.RFC3339Nano), Image: rec.ImageID,
		Path: rec.Path, Args: rec.Args, State: rec.State.API(), Config: rec.Config, HostConfig: rec.HostConfig,
		Mounts: rec.ShownMountPoints(), NetworkSettings: rec.NetworkSettings(),
	}, nil
}

// List returns the containers that match the options.
func (e *Engine) List(_ context.Context, opts engine.ListOptions) ([]container.Summary, error) {
	matches, err := e.Records.Filter(opts.All, opts.Filters, func(string) []string { return nil })
	if err != nil {
		return nil, err
	}
	list := []container.Summary{}
	for _, rec := range e.Records.All() {
		if matches(rec) {
			list = append(list, rec.Summary(time.Now()))
		}
	}
	return list, nil
}

// TaskOf returns the id of the task that a container belongs to, or "".
func (e *Engine) TaskOf(ref string) (string, error) {
	b, err := e.find(ref)
	if err != nil {
		return "", err
	}
	return b.View().Config.Labels[cluster.LabelTaskID], nil
}
