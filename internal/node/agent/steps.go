package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// stepRun is one execution of a step. It has its own copy of the task, and sends status changes to the worker
// through notes.
type stepRun struct {
	a      *Agent
	task   *nodeapi.WantedTask
	status cluster.Status
	notes  chan func(*cluster.Status)

	pullFailed bool // a pull has failed, and the local image is used instead
}

// note changes the task's status while the step is running.
func (r *stepRun) note(ctx context.Context, change func(*cluster.Status)) {
	select {
	case r.notes <- change:
	case <-ctx.Done():
	}
}

// releasePendingMessage begins the message of a task that has ended but still has its volumes mounted.
const releasePendingMessage = "it waits to give back its volumes: "

// do runs a step, and unmounts the task's volumes if the task has ended. If that fails, the task keeps its
// state, and the final state is stored in Ended. The task can then be replaced, but only a task on this node
// may use its volumes, unless they allow access from several nodes.
func (r *stepRun) do(ctx context.Context, s step) outcome {
	out := r.work(ctx, s)
	retry := s == stop || s == remove || ctx.Err() != nil || temporary(out.err) // whether an error is retried
	// Unmount only if this step ends a task with volumes: by a permanent error, or by a terminal state. The step release
	// unmounts them itself, and a task that was terminal before the step has none mounted.
	if len(r.task.Volumes) == 0 || s == release || r.status.State.Terminal() || out.err != nil && retry ||
		out.err == nil && !out.status(r.status).State.Terminal() {
		return out
	}
	r.note(ctx, func(st *cluster.Status) { st.Serving = false })
	err := r.a.unmountVolumes(ctx, r.task)
	if err == nil {
		return out
	}
	return outcome{status: func(st cluster.Status) cluster.Status {
		end := st
		if out.err != nil {
			end = failed(st, out.err)
		} else {
			end = out.status(st)
		}
		end.State, end.Ended, end.Message = st.State, end.State, releasePendingMessage+err.Error()
		return end
	}}
}

// work runs the action of a step. The default case is remove.
func (r *stepRun) work(ctx context.Context, s step) outcome {
	switch s {
	case prepare:
		out := r.prepare(ctx)
		if out.err == nil && !r.pullFailed {
			r.a.pullFailures.reset(r.task.ServiceID)
		}
		return out
	case start:
		return r.start(ctx)
	case watch:
		if r.task.IsGateway() {
			return r.watchGateway(ctx)
		}
		return r.watch(ctx)
	case stop:
		return r.stop(ctx)
	case release:
		if err := r.a.unmountVolumes(ctx, r.task); err != nil {
			return outcome{err: err}
		}
		return outcome{status: shutdown}
	default:
		if err := r.a.removeContainer(ctx, r.task); err != nil {
			return outcome{err: err}
		}
		return outcome{status: shutdown}
	}
}

// ref returns the ID of the task's container or, until that is known, its name.
func (r *stepRun) ref() string {
	if r.status.ContainerID != "" {
		return r.status.ContainerID
	}
	return r.task.Name
}

// shutdown returns the status of a task that was stopped on request.
func shutdown(st cluster.Status) cluster.Status {
	st.Serving = false
	if st.Ended != 0 {
		st.State, st.Ended, st.Message = st.Ended, 0, "ended; volumes unmounted"
	}
	if !st.State.Terminal() {
		st.State, st.Message, st.Err, st.PID = cluster.StateShutdown, "shutdown", "", 0
	}
	return st
}

// withStartSlot calls f while it holds a start slot, so that many tasks that start at once do not slow each
// other down. A task that uses a plugin takes no slot, because it would hold it for as long as the plugin hangs.
func (r *stepRun) withStartSlot(ctx context.Context, f func() error) error {
	if len(r.task.Volumes) > 0 || spec.IsLogPlugin(logConfig(r.task).Type) {
		return f()
	}
	for _, m := range r.task.Spec.ContainerSpec.Mounts {
		if o := m.VolumeOptions; o != nil && o.DriverConfig != nil && o.DriverConfig.Name != "" && o.DriverConfig.Name != "local" {
			return f()
		}
	}
	select {
	case r.a.cfg.Starts <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-r.a.cfg.Starts }()
	return f()
}

// prepare creates the container, unless an earlier attempt has created it.
func (r *stepRun) prepare(ctx context.Context) outcome {
	c, err := r.a.cfg.Runtime.Inspect(ctx, r.task.Name)
	switch {
	case err == nil && c.Labels[cluster.LabelTaskID] == r.task.ID:
		return r.prepared(c.ID)
	case err == nil:
		return outcome{err: errs.Conflictf("Conflict. The container name %q is already in use by container %q.", "/"+r.task.Name, c.ID)}
	case !errdefs.IsNotFound(err):
		return outcome{err: err}
	}
	nets, err := r.networks()
	if err != nil {
		return outcome{err: err}
	}
	if r.task.Spec.ContainerSpec == nil {
		return outcome{err: errs.NotImplementedf("only tasks that are containers can be run")}
	}
	gatewayMounts, err := r.prepareGateway(ctx)
	if err != nil {
		return outcome{err: err}
	}
	img, err := r.image(ctx, r.task.Spec.ContainerSpec.Image)
	if err != nil {
		return outcome{err: err}
	}
	if err := labels.Parse(img.Labels).Err(labels.EnvTemplates); err != nil { // an invalid label of an image does not stop its services
		r.a.log.Warn("templates in the image's variables are not expanded", "task", r.task.ID, "image", r.task.Spec.ContainerSpec.Image, "err", err)
	}
	node := r.a.cfg.Describe()
	req, err := request(r.task, img, nets, &node)
	if err == nil {
		req.NoLinkLocal, req.Offline = r.task.NoLinkLocal, r.task.Offline
		req.Links = r.task.Links
		err = seal(r.task, &req, nets, r.sealing())
	}
	if err != nil {
		return outcome{err: err}
	}
	for _, ref := range cluster.MountedImages(req.Request.HostConfig.Mounts) {
		if _, err := r.image(ctx, ref); err != nil {
			return outcome{err: err}
		}
	}
	files, env, err := r.a.payloads(ctx, r.task)
	if err != nil {
		return outcome{err: err}
	}
	if err := r.prepareData(ctx, &req, img); err != nil {
		return outcome{err: err}
	}
	if err := r.setHostname(ctx, &req.Request); err != nil {
		return outcome{err: err}
	}
	if err := r.volumes(ctx, req.Request.HostConfig, req.Origin); err != nil {
		return outcome{err: err}
	}
	req.EnvFile = env
	r.notePayloads(&req)
	req.Request.HostConfig.Mounts = slices.Concat(req.Request.HostConfig.Mounts, files, gatewayMounts)
	var id string
	err = r.withStartSlot(ctx, func() error {
		began := time.Now()
		if id, err = r.a.cfg.Runtime.Create(ctx, req); err == nil {
			r.a.trail.add(r.task.ID, "container created", began)
		}
		return err
	})
	if err != nil {
		return outcome{err: err}
	}
	return r.prepared(id)
}

func (r *stepRun) prepared(id string) outcome {
	return outcome{status: func(st cluster.Status) cluster.Status {
		st.State, st.Message, st.Err, st.ContainerID = cluster.StateReady, "prepared", "", id
		return st
	}}
}

// networks returns the task's networks, or a temporary error if they are not set up yet.
func (r *stepRun) networks() (map[string]*nodeapi.WantedNetwork, error) {
	r.a.mu.Lock()
	defer r.a.mu.Unlock()
	nets := map[string]*nodeapi.WantedNetwork{}
	for _, at := range r.task.Networks {
		n := r.a.networks[at.NetworkID]
		if n == nil {
			return nil, errs.Unavailablef("network %s is not known to this node yet", at.NetworkID)
		}
		if err := nodeapi.Concerning(r.a.netErr, at.NetworkID); n.Driver == overlay && err != nil {
			return nil, errs.Unavailablef("network %s: %v", n.Name, err)
		}
		nets[at.NetworkID] = n
	}
	return nets, nil
}

// pullStallTimeout is how long a pull may make no progress before it is canceled.
const pullStallTimeout = 5 * time.Minute

// image returns an image that the task needs, and pulls it if it is missing. A tag that is present is pulled again
// only with registry credentials, or if it has come from another node: see docs/internals/design/images-and-builds.md.
func (r *stepRun) image(ctx context.Context, ref string) (Image, error) {
	if r.task.Author.Scoped() {
		ctx = image.WithoutPrefixes(ctx)
	}
	img, lookupErr := r.a.cfg.Runtime.Image(ctx, ref)
	switch {
	case lookupErr != nil && !errdefs.IsNotFound(lookupErr):
		return img, lookupErr
	// Use the local image if there is no reason to pull its tag again, or if ref has a digest ("@"), which cannot change.
	case lookupErr == nil && (r.task.RegistryAuth == "" && !img.Shared || strings.Contains(ref, "@")):
		return img, nil
	case lookupErr == nil && imageref.IsShipped(imageref.Full(ref)): // no registry has it
		return img, nil
	case r.task.RegistryAuth == redactedAuth: // the task was loaded from disk, where credentials are not stored
		return img, errs.Unavailablef("pulling %s waits until a manager sends the registry credentials", ref)
	}
	err := r.a.pullBackoff.check(ref, time.Now())
	if err == nil {
		began := time.Now()
		err = r.pull(ctx, ref)
		r.a.pullBackoff.record(ref, err, time.Now())
		if err == nil {
			r.a.trail.add(r.task.ID, "image pulled: "+ref, began)
		}
	}
	if err == nil {
		return r.a.cfg.Runtime.Image(ctx, ref)
	}
	if lookupErr == nil && ctx.Err() == nil {
		r.pullFailed = true
		r.a.pullFailures.add(r.task.ServiceID, ref)
		r.a.log.Info("pull failed; using the local image", "task", r.task.ID, "image", ref, "err", err)
		return img, nil
	}
	// Docker reports only lookupErr, and logs the cause. A denial comes first, since `service ps` cuts the text short and
	// the image may well exist.
	if errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) || errors.As(err, new(image.DeniedError)) {
		return Image{}, errs.NotFoundf("%v (%v)", err, lookupErr)
	}
	return Image{}, errs.NotFoundf("%v (%v)", lookupErr, err)
}

// pull pulls an image and reports the progress in the task's message.
func (r *stepRun) pull(ctx context.Context, ref string) error {
	var auth *registry.AuthConfig
	// For a limited client's task, the credentials go only to the registry of the service's image: they may be an
	// admin's, and the client can mount an image from a registry that it controls.
	if r.task.RegistryAuth != "" && (r.task.Author == nil || confine.SameRegistry(ref, r.task.Spec.ContainerSpec.Image)) {
		var err error
		if auth, err = authconfig.Decode(r.task.RegistryAuth); err != nil {
			return err
		}
	}
	r.note(ctx, func(st *cluster.Status) { st.Message = "preparing: pulling " + ref })
	if r.task.Author.Limited() {
		ctx = image.KeepLocal(ctx) // a limited client's pull must not replace a tag that was made on this host
	}
	if r.task.Seal != "" {
		ctx = image.ForSealedTask(ctx, r.imageRights())
	}
	pullCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stallTimer := time.AfterFunc(pullStallTimeout, func() {
		cancel(fmt.Errorf("pulling %s: no progress for %s", ref, pullStallTimeout))
	})
	defer stallTimer.Stop()
	p := &progress{layers: map[string]*jsonstream.Progress{}}
	stage := &pullStage{ref: ref}
	defer r.showStage(ctx, stage)()
	err := r.a.cfg.Runtime.Pull(stage.trace(pullCtx), ref, auth, func(m jsonstream.Message) {
		stage.answered.Store(true)
		stallTimer.Reset(pullStallTimeout)
		if text := p.add(m, time.Now()); text != "" {
			r.note(ctx, func(st *cluster.Status) { st.Message = "preparing: pulling " + ref + ": " + text })
		}
	})
	if err != nil && ctx.Err() == nil && pullCtx.Err() != nil { // stallTimer has canceled the pull
		return context.Cause(pullCtx)
	}
	return err
}

// start starts the container and waits until it is healthy or has exited. Without a health check, it waits
// until the container listens on the ports that its service publishes.
func (r *stepRun) start(ctx context.Context) outcome {
	rt := r.a.cfg.Runtime
	c, err := r.awaitClient(ctx)
	if err != nil {
		return outcome{err: err}
	}
	// Start only a container that has never run. If the host's shutdown came first (Halted), the task ends below.
	if c.State == container.StateCreated && !c.Halted {
		if err := r.checkSealed(c); err != nil {
			return outcome{err: err}
		}
		if err := r.checkData(); err != nil { // the host may have booted with another disk since the container was created
			return outcome{err: err}
		}
		if _, err := r.networks(); err != nil { // only to check that the networks are set up
			return outcome{err: err}
		}
		if err := r.a.restorePayloads(ctx, r.task); err != nil {
			return outcome{err: err}
		}
		err := r.withStartSlot(ctx, func() error {
			began := time.Now()
			err := rt.Start(ctx, r.ref())
			if err == nil {
				r.a.trail.add(r.task.ID, "networks joined and container started", began)
			}
			return err
		})
		if statustext.IsWait(err) {
			return outcome{err: err}
		} else if err != nil {
			return outcome{err: fmt.Errorf("starting container failed: %w", err)}
		}
		if c, err = rt.Inspect(ctx, r.ref()); err != nil {
			return outcome{err: err}
		}
	}
	for {
		switch {
		case !c.running():
			return r.ended(c)
		case c.serving():
			if r.task.IsGateway() {
				if c, err = r.awaitGateway(ctx, c); err != nil {
					return outcome{err: err}
				} else if !c.running() {
					continue
				}
			} else if c.Health == "" {
				if c, err = r.awaitPorts(ctx, c); err != nil {
					return outcome{err: err}
				} else if !c.running() {
					continue
				}
			} else {
				r.a.trail.add(r.task.ID, "healthy", time.Time{})
			}
			return outcome{status: func(st cluster.Status) cluster.Status {
				r.observe(&st, c)
				st.State, st.Message, st.Err, st.Serving = cluster.StateRunning, "started", "", true
				return st
			}}
		case c.Health == container.Unhealthy && !r.hasData(c): // a stop could leave data half set up, or half recovered
			return r.unhealthy(ctx)
		}
		seen := c // a copy, because the worker runs the note while c changes
		r.note(ctx, func(st *cluster.Status) {
			r.observe(st, seen)
			noteSlowStart(st, seen)
		})
		if c, err = rt.Changed(ctx, r.ref(), c); err != nil {
			return outcome{err: err}
		}
	}
}

// watch waits until the container exits, and updates Serving from its health. A container that a user restarts
// still belongs to the task, and serves again under the same conditions as after its first start.
func (r *stepRun) watch(ctx context.Context) outcome {
	rt := r.a.cfg.Runtime
	c, err := rt.Inspect(ctx, r.ref())
	if err == nil {
		if err := cmp.Or(r.adoptData(ctx, c), r.recordHostname(ctx, c)); err != nil && ctx.Err() == nil { // the successor takes them over too
			r.a.log.Warn("cannot keep the anonymous volumes or the host name of a task", "task", r.task.ID, "err", err)
		}
	}
	servingPID := 0 // the PID of the process that may receive requests
	if r.status.Serving {
		servingPID = c.PID
	}
	for {
		switch {
		case err != nil:
			return outcome{err: err}
		case !c.running():
			return r.ended(c)
		case c.Health == container.Unhealthy:
			expired := false
			if c, expired, err = r.unready(ctx, c); expired {
				return r.unhealthy(ctx)
			}
			servingPID = 0
			continue
		}
		if c.PID != servingPID && c.serving() {
			if c.Health == "" {
				awaitListener(ctx, r.a.cfg.Sockets, c.PID, r.task.TCPPorts)
			}
			servingPID = c.PID
		}
		seen, serving := c, !c.Gone && c.PID == servingPID // copies, because the worker runs the note while c changes
		r.note(ctx, func(st *cluster.Status) {
			r.observe(st, seen)
			// serving does not depend on c.Health: once a process has served, the health "starting" only means that a
			// restart of the daemon has reset its checks, which is no reason to remove it from the load balancers.
			if st.Serving = serving; serving {
				st.Err = ""
			}
		})
		c, err = rt.Changed(ctx, r.ref(), c)
	}
}

// unready removes an unhealthy container from the load balancers. It returns when the container changes or,
// with expired set, when the grace period has passed.
func (r *stepRun) unready(ctx context.Context, c Container) (current Container, expired bool, err error) {
	grace := labels.Parse(r.task.ServiceLabels).UnreadyGrace
	if grace == 0 {
		r.note(ctx, func(st *cluster.Status) { st.Serving = false })
		return c, true, nil
	}
	until := time.Now().Add(grace)
	r.note(ctx, func(st *cluster.Status) {
		st.Serving, st.Err = false, fmt.Sprintf("unhealthy container: it gets no connections, and ends at %s if it stays so (%s)",
			until.UTC().Format(time.TimeOnly), labels.UnreadyGrace)
	})
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	current, err = r.a.cfg.Runtime.Changed(waiting, r.ref(), c)
	return current, err != nil && ctx.Err() == nil && waiting.Err() != nil, err
}

// observe copies the running container's ID, PID and ports to st.
func (r *stepRun) observe(st *cluster.Status, c Container) {
	st.ContainerID, st.PID, st.Ports = c.ID, c.PID, boundPorts(r.task.HostPorts, c.Ports)
}

func (r *stepRun) ended(c Container) outcome {
	cause := cmp.Or(r.takenGatewayPort(c), r.outOfSealedMemory(c))
	return outcome{status: func(st cluster.Status) cluster.Status {
		st.ContainerID = c.ID
		return ended(st, c, cause)
	}}
}

// unhealthy stops a container that fails its health check, and fails the task.
func (r *stepRun) unhealthy(ctx context.Context) outcome {
	before, err := r.a.cfg.Runtime.Inspect(ctx, r.ref()) // later checks fail because of the stop
	if err != nil {
		return outcome{err: err}
	}
	c, err := r.halt(ctx)
	if err != nil {
		return outcome{err: err}
	}
	return outcome{status: func(st cluster.Status) cluster.Status { return endedUnhealthy(st, before, c) }}
}

// halt stops the container within its grace period and returns its final state.
func (r *stepRun) halt(ctx context.Context) (Container, error) {
	if err := r.a.cfg.Runtime.Stop(ctx, r.ref(), r.a.fence.grace(r.task)); err != nil {
		return Container{}, err
	}
	return r.a.cfg.Runtime.Inspect(ctx, r.ref())
}

// stop stops the task's container and returns the task's final status. A missing container is no error.
func (r *stepRun) stop(ctx context.Context) outcome {
	if c, err := r.a.cfg.Runtime.Inspect(ctx, r.ref()); err == nil {
		r.a.drainAcceptQueue(ctx, r.task, c.PID)
		defer r.killIfLingering(ctx, c)()
	}

	began := time.Now()
	c, err := r.halt(ctx)
	if err != nil && !errdefs.IsNotFound(err) {
		return outcome{err: err}
	}
	killed := killMessage(r.task, c, time.Since(began))

	return outcome{status: func(st cluster.Status) cluster.Status {
		st = shutdown(st)
		st.Message = cmp.Or(killed, st.Message)
		if c.State == container.StateExited {
			if st.ExitCode = c.ExitCode; c.Err != "" {
				st.Err = lostMessage(c)
			}
		}
		return st
	}}
}

// grace returns a task's stop timeout in seconds, or nil for the engine's default.
func grace(t *nodeapi.WantedTask) *int {
	if t.Spec.ContainerSpec == nil || t.Spec.ContainerSpec.StopGracePeriod == nil {
		return nil
	}
	s := int((*t.Spec.ContainerSpec.StopGracePeriod + time.Second - 1) / time.Second)
	return &s
}

// boundPorts returns the host-mode ports with the numbers that they were bound to.
func boundPorts(wanted []swarm.PortConfig, bindings network.PortMap) []swarm.PortConfig {
	var all []swarm.PortConfig
	for _, p := range wanted {
		port, ok := network.PortFrom(uint16(p.TargetPort), network.IPProtocol(p.Protocol))
		if !ok {
			continue
		}
		for _, b := range bindings[port] {
			n, err := strconv.ParseUint(b.HostPort, 10, 16)
			// Skip bindings without a host port, and those at [::], which accompany the ones at 0.0.0.0.
			if err != nil || b.HostIP.IsValid() && b.HostIP == netip.IPv6Unspecified() {
				continue
			}
			if p.PublishedPort == 0 || uint64(p.PublishedPort) == n {
				p.PublishedPort = uint32(n)
				all = append(all, p)
				break
			}
		}
	}
	return all
}

// doWithRecover runs a step and turns a panic into a failure of the task. Otherwise the task would crash this
// daemon, and then that of each node that it is rescheduled to.
func (r *stepRun) doWithRecover(ctx context.Context, s step) (out outcome) {
	defer func() {
		if p := recover(); p != nil {
			r.a.log.Error("a step panicked", "task", r.task.ID, "err", p, "stack", string(debug.Stack()))
			out = outcome{err: errs.Invalidf("the task caused an internal error in the daemon of the node, which its log tells of: %v", p)}
		}
	}()
	return r.do(ctx, s)
}
