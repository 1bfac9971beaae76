// Package agenttest provides an in-memory container runtime, and conformance tests that both it and a real
// host pass, so that simulations behave like the real engine. Only agent's tests and sim's hosts use it.
package agenttest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Runtime is an agent.Runtime without processes: containers run until Exit or Stop. Operations take no time
// unless Delay is called.
type Runtime struct {
	mu          sync.Mutex
	images      map[string]agent.Image
	pulls       map[string]error  // the result of a pull, by image; if absent, access is denied
	users       map[string]string // the only user that may pull an image; "" allows all
	byID        map[string]*fakeContainer
	byName      map[string]*fakeContainer
	delay       map[string]time.Duration
	failing     map[string]error
	log         []string
	wake        chan struct{} // closed and replaced at each change
	createCount int
	ignoresStop bool
}

type fakeContainer struct {
	agent.Container
	name  string
	image string
	req   engine.CreateRequest
}

// New returns a host with these images.
func New(images ...string) *Runtime {
	r := &Runtime{
		images: map[string]agent.Image{}, pulls: map[string]error{}, users: map[string]string{}, byID: map[string]*fakeContainer{}, byName: map[string]*fakeContainer{},
		delay: map[string]time.Duration{}, failing: map[string]error{}, wake: make(chan struct{}),
	}
	for _, i := range images {
		r.images[i] = agent.Image{}
	}
	return r
}

func (r *Runtime) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	close(r.wake)
	r.wake = make(chan struct{})
}

// AddImage puts an image on the host.
func (r *Runtime) AddImage(ref string, img agent.Image) { r.change(func() { r.images[ref] = img }) }

// Offer makes ref available in the registry. If err is not nil, pulls fail with it.
func (r *Runtime) Offer(ref string, err error) { r.change(func() { r.pulls[ref] = err }) }

// OfferTo makes an image available to one user only.
func (r *Runtime) OfferTo(user, ref string) {
	r.change(func() { r.pulls[ref], r.users[ref] = nil, user })
}

// Delay makes an operation (pull, create, start, stop) take that long.
func (r *Runtime) Delay(op string, d time.Duration) { r.change(func() { r.delay[op] = d }) }

// Fail makes an operation (inspect, create, start, stop, remove) fail. A nil error makes it work again.
func (r *Runtime) Fail(op string, err error) { r.change(func() { r.failing[op] = err }) }

// IgnoreStop makes containers ignore the stop signal, so that they run until their grace period is over.
func (r *Runtime) IgnoreStop() { r.change(func() { r.ignoresStop = true }) }

// Exit makes a container exit.
func (r *Runtime) Exit(name string, code int) {
	r.change(func() {
		if c := r.byName[name]; c != nil {
			c.State, c.ExitCode, c.PID = container.StateExited, code, 0
		}
	})
}

// Lose ends a container as a power cut does, with the engine's explanation.
func (r *Runtime) Lose(name, reason string) {
	r.change(func() {
		c := r.byName[name]
		c.State, c.ExitCode, c.PID, c.Err = container.StateExited, 137, 0, reason
	})
}

// Process gives a container the PID of a real process.
func (r *Runtime) Process(name string, pid int) { r.change(func() { r.byName[name].PID = pid }) }

// Gone ends a container's process, but leaves its cleanup pending.
func (r *Runtime) Gone(name string) {
	r.change(func() {
		if c := r.byName[name]; c != nil {
			c.Container.Gone = true
		}
	})
}

// Health sets a container's health status.
func (r *Runtime) Health(name string, h container.HealthStatus) {
	r.change(func() {
		if c := r.byName[name]; c != nil {
			c.Container.Health = h
		}
	})
}

// Container returns a container by name, and the request that created it.
func (r *Runtime) Container(name string) (agent.Container, engine.CreateRequest, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.byName[name]
	if c == nil {
		return agent.Container{}, engine.CreateRequest{}, false
	}
	return c.Container, c.req, true
}

// Running returns the running containers.
func (r *Runtime) Running() (all []agent.Container) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.byID)) {
		if c := r.byID[id]; c.State == container.StateRunning {
			all = append(all, c.Container)
		}
	}
	return all
}

// Log returns the operations done, in order: "pull nginx", "start web.1.x" ….
func (r *Runtime) Log() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]string(nil), r.log...)
}

// begin logs an operation, waits for its delay, and returns its injected error.
func (r *Runtime) begin(ctx context.Context, op, what string) error {
	r.mu.Lock()
	r.log = append(r.log, op+" "+what)
	d, err := r.delay[op], r.failing[op]
	r.mu.Unlock()
	if d > 0 {
		if err := poll.Sleep(ctx, d); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	return ctx.Err()
}

func (r *Runtime) find(ref string) (*fakeContainer, error) {
	if c := r.byID[ref]; c != nil {
		return c, nil
	}
	if c := r.byName[ref]; c != nil {
		return c, nil
	}
	return nil, errs.NotFoundf("No such container: %s", ref)
}

// Image implements agent.Runtime.
func (r *Runtime) Image(ctx context.Context, ref string) (agent.Image, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	img, ok := r.images[ref]
	if !ok {
		return img, errs.NotFoundf("No such image: %s", ref)
	}
	return img, nil
}

// Pull implements agent.Runtime.
func (r *Runtime) Pull(ctx context.Context, ref string, auth *registry.AuthConfig, progress func(jsonstream.Message)) error {
	progress(jsonstream.Message{ID: "layer", Status: "Downloading", Progress: &jsonstream.Progress{Current: 1e6, Total: 4e6}})
	what := ref
	if auth != nil {
		what += " as " + auth.Username
	}
	if err := r.begin(ctx, "pull", what); err != nil {
		return err
	}
	r.mu.Lock()
	err, ok := r.pulls[ref]
	user := r.users[ref]
	r.mu.Unlock()
	if !ok || user != "" && (auth == nil || auth.Username != user) {
		err = image.DeniedError{Err: errs.NotFoundf("pull access denied for %s", ref)}
	}
	if err == nil {
		r.AddImage(ref, agent.Image{})
	}
	return err
}

// Create implements agent.Runtime.
func (r *Runtime) Create(ctx context.Context, req engine.CreateRequest) (string, error) {
	if err := r.begin(ctx, "create", req.Name); err != nil {
		return "", err
	}
	if _, err := r.Image(ctx, req.Request.Image); err != nil {
		return "", err
	}
	var id string
	var err error
	r.change(func() {
		if old := r.byName[req.Name]; old != nil {
			err = errs.Conflictf("Conflict. The container name %q is already in use by container %q.", "/"+req.Name, old.ID)
			return
		}
		r.createCount++
		id = fmt.Sprintf("%064x", r.createCount)
		c := &fakeContainer{name: req.Name, image: req.Request.Image, req: req}
		c.ID, c.State, c.Labels = id, container.StateCreated, maps.Clone(req.Request.Labels)
		r.byID[id], r.byName[req.Name] = c, c
	})
	return id, err
}

// Inspect implements agent.Runtime.
func (r *Runtime) Inspect(ctx context.Context, ref string) (agent.Container, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.failing["inspect"]; err != nil {
		return agent.Container{}, err
	}
	c, err := r.find(ref)
	if err != nil {
		return agent.Container{}, err
	}
	return c.Container, nil
}

// Start implements agent.Runtime.
func (r *Runtime) Start(ctx context.Context, ref string) error {
	r.mu.Lock()
	c, err := r.find(ref)
	r.mu.Unlock()
	if err != nil {
		return err
	}
	if err := r.begin(context.WithoutCancel(ctx), "start", c.name); err != nil { // the engine completes a start
		return err
	}
	r.change(func() {
		if c.State == container.StateRunning {
			return
		}
		c.State, c.PID = container.StateRunning, 1000+r.createCount
		if h := c.req.Request.Healthcheck; h != nil && len(h.Test) > 0 && h.Test[0] != "NONE" {
			c.Container.Health = container.Starting
		}
		c.Ports = network.PortMap{}
		for port, bindings := range c.req.Request.HostConfig.PortBindings {
			for i, b := range bindings {
				if b.HostPort == "" {
					b.HostPort = fmt.Sprint(40000 + i)
				}
				c.Ports[port] = append(c.Ports[port], b)
			}
		}
	})
	return nil
}

// Stop implements agent.Runtime.
func (r *Runtime) Stop(ctx context.Context, ref string, timeout *int) error {
	r.mu.Lock()
	c, err := r.find(ref)
	ignoresStop := r.ignoresStop
	r.mu.Unlock()
	if err != nil {
		return err
	}
	r.mu.Lock()
	running := c.State == container.StateRunning
	r.mu.Unlock()
	if !running {
		return nil
	}
	if err := r.begin(ctx, "stop", c.name); err != nil {
		return err
	}
	code := 143 // 128 + SIGTERM
	if ignoresStop {
		grace := 10 * time.Second
		if timeout != nil {
			grace = time.Duration(*timeout) * time.Second
		}
		code = 137 // 128 + SIGKILL
		if err := poll.Sleep(ctx, grace); err != nil {
			return err
		}
	}
	r.Exit(c.name, code)
	return nil
}

// Kill implements agent.Runtime.
func (r *Runtime) Kill(_ context.Context, ref string) (err error) {
	r.change(func() {
		var c *fakeContainer
		if c, err = r.find(ref); err == nil && c.State != container.StateRunning {
			err = errs.Conflictf("container %s is not running", ref)
		} else if err == nil {
			c.State, c.ExitCode, c.PID = container.StateExited, 137, 0
		}
	})
	return err
}

// Remove implements agent.Runtime.
func (r *Runtime) Remove(ctx context.Context, ref string) error {
	r.mu.Lock()
	c, err := r.find(ref)
	r.mu.Unlock()
	if err != nil {
		return err
	}
	if err := r.begin(ctx, "remove", c.name); err != nil {
		return err
	}
	r.change(func() {
		c.State = container.StateDead
		delete(r.byID, c.ID)
		delete(r.byName, c.name)
	})
	return nil
}

// Changed implements agent.Runtime.
func (r *Runtime) Changed(ctx context.Context, ref string, last agent.Container) (agent.Container, error) {
	for {
		r.mu.Lock()
		c, err := r.find(ref)
		wake := r.wake
		var current agent.Container
		if err == nil {
			current = c.Container
		}
		r.mu.Unlock()
		if err != nil {
			return agent.Container{}, err
		}
		if current.State != last.State || current.Health != last.Health || current.Gone != last.Gone {
			return current, nil
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return agent.Container{}, context.Cause(ctx)
		}
	}
}

// Network is an agent.Network that records the applied items.
type Network struct {
	mu    sync.Mutex
	items map[string]nodeapi.Item
	err   error
	Left  bool
}

// Fail makes Apply fail. A nil error makes it work again.
func (n *Network) Fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.err = err
}

// Has reports whether an item is applied.
func (n *Network) Has(kind nodeapi.ItemKind, id string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, ok := n.items[fmt.Sprint(kind, "/", id)]
	return ok
}

// Apply implements agent.Network.
func (n *Network) Apply(ctx context.Context, complete bool, items []nodeapi.Item) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.err != nil {
		return n.err
	}
	if complete || n.items == nil {
		n.items = map[string]nodeapi.Item{}
	}
	for _, it := range items {
		key := fmt.Sprint(it.Kind, "/", it.ID)
		if it.Network == nil && it.Peer == nil && it.Endpoint == nil && it.Service == nil {
			delete(n.items, key)
		} else {
			n.items[key] = it
		}
	}
	return nil
}

// LeaveSwarm implements agent.Network.
func (n *Network) LeaveSwarm(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.items, n.Left = nil, true
	return nil
}

// Connected implements agent.Network.
func (n *Network) Connected(bool) {}

// SetState sets the state of a container, as `pause` and `unpause` do.
func (r *Runtime) SetState(name string, state container.ContainerState) {
	r.change(func() { r.byName[name].State = state })
}
