package durability

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	apivolume "github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/agent/agenttest"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/dbguard"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/dataserver"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/swarm/peerapi"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

var discard = slog.New(slog.DiscardHandler)

// host is a server with the real agent, volume store and data server. Its containers have no processes.
type host struct {
	*agenttest.Runtime
	site      *site
	name, dir string
	unmounted bool // the disk with its volumes is not mounted
	stop      func()
	databases *dbguard.Guard
	isolated  atomic.Bool // it reaches no other host
	full      atomic.Bool // its disk has no room for copies

	mu      sync.Mutex // guards the fields below
	nodeID  string     // empty if it is in no swarm
	on      bool
	link    context.Context // ends when the host is cut off or loses power
	cut     context.CancelFunc
	volumes *volume.Store
	server  *dataserver.Server
	peers   *peerapi.Server
	daemon  context.Context // ends with its daemon
	agent   *agent.Agent
	mounts  map[string][]container.MountPoint // by container
	unnamed map[string]bool                   // the volumes that were created without a name
	still   map[string][]byte                 // the copies that a backup reads
}

func (s *site) addHost(name string) *host {
	h := &host{
		Runtime: agenttest.New("cron"), site: s, name: name, dir: filepath.Join(s.dir, name),
		mounts: map[string][]container.MountPoint{}, unnamed: map[string]bool{}, still: map[string][]byte{},
	}
	h.AddImage("db", s.world.image)
	h.Delay("start", 300*time.Millisecond)
	h.Delay("stop", 1500*time.Millisecond)
	s.mu.Lock()
	s.hosts = append(s.hosts, h)
	s.mu.Unlock()
	h.join()
	return h
}

// join makes the host a new node, and starts it.
func (h *host) join() {
	n := &cluster.Node{
		ID: h.site.world.newID(), Role: swarm.NodeRoleWorker, Description: &swarm.NodeDescription{Hostname: h.name},
		Spec: &swarm.NodeSpec{Role: swarm.NodeRoleWorker, Availability: swarm.NodeAvailabilityActive}, SupportedFormat: store.Format,
		Status: cluster.NodeStatus{State: swarm.NodeStateDown},
	}
	h.site.write(func(store.View) []store.Change { return []store.Change{store.Nodes.Create(n)} })
	h.mu.Lock()
	h.nodeID = n.ID
	h.mu.Unlock()
	h.boot()
}

// leave removes the containers and stops the host, as `swarm leave` does.
func (h *host) leave() {
	h.shutDown()
	h.site.world.must(h.agent.Leave(context.Background()))
	h.site.setState(h.nodeID, swarm.NodeStateDown)
	h.mu.Lock()
	h.nodeID = ""
	h.mu.Unlock()
}

func (h *host) boot() {
	root := filepath.Join(h.dir, "disk")
	if h.unmounted {
		root = filepath.Join(h.dir, "mount point")
	}
	volumes, err := volume.New(volume.Config{Root: root, Holders: h.holders})
	h.site.world.must(err)
	h.databases = &dbguard.Guard{Records: h, Volumes: volume.Contents{Store: volumes}}
	server := dataserver.New(dataserver.Config{
		VolumeRoot: root, RunDir: filepath.Join(h.dir, "run"), Volumes: volumes, Log: discard, MakeRoom: func(context.Context, string, int64) {},
		Engine: unfrozen{}, Dial: h.dialPeer, Simulated: h.diskUse,
	})
	peers := peerapi.New(swarmapi.DataRoutes(server), discard)
	a := agent.New(withVolumes(volumes, agent.Config{
		Dir: filepath.Join(h.dir, "agent"), RunDir: filepath.Join(h.dir, "run", "agent"), Runtime: h, Network: &agenttest.Network{},
		NodeID: h.nodeID, Describe: func() swarm.NodeDescription { return swarm.NodeDescription{Hostname: h.name} }, Log: discard,
		Leases: server.Leases,
	}))
	ctx, cancel := context.WithCancel(context.Background())
	h.mu.Lock()
	h.on, h.volumes, h.server, h.agent = true, volumes, server, a
	h.peers, h.daemon = peers, ctx
	h.mu.Unlock()
	var daemon sync.WaitGroup
	h.stop = func() { cancel(); daemon.Wait() }
	daemon.Go(func() { _ = a.Run(ctx) })
	daemon.Go(func() { _ = peers.Run(ctx) })
	daemon.Go(func() { _ = server.Run(ctx, reporter(h.report)) })
	h.connect()
}

func (h *host) shutDown() {
	if h.on {
		h.disconnect()
		h.stop()
		h.mu.Lock()
		h.on = false
		h.mu.Unlock()
	}
}

func (h *host) cutPower() {
	h.shutDown()
	h.site.world.must(os.RemoveAll(filepath.Join(h.dir, "run", "still")))
	for _, c := range h.Running() {
		h.Lose(c.Labels[cluster.LabelTaskName], statustext.HostWentDown)
	}
}

// connect begins a session with the leader.
func (h *host) connect() {
	link, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	h.mu.Lock()
	h.link, h.cut = link, func() { cancel(); <-done }
	h.mu.Unlock()
	h.site.setState(h.nodeID, swarm.NodeStateReady)
	h.isolated.Store(false)
	h.agent.Connected(true)
	h.server.Connected()
	go func() { defer close(done); h.session(link, h.nodeID, h.agent) }()
}

func (h *host) disconnect() {
	h.cut()
	h.agent.Connected(false)
}

func (h *host) connected() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.link != nil && h.link.Err() == nil
}

// session does what package dispatch does: it gives the agent its items, and stores the statuses of its tasks.
func (h *host) session(ctx context.Context, nodeID string, a *agent.Agent) {
	wake, stop := h.site.store.Watch(store.KindTask, store.KindService, store.KindNode, store.KindLocalVolume, store.KindCluster)
	defer stop()
	planner, cursor := assign.New(json.Marshal), &assign.Cursor{}
	for {
		v := h.site.store.View()
		_ = planner.Plan(v, func(*cluster.Task) bool { return false })
		if encoded, complete := planner.Next(nodeID, cursor); complete || len(encoded) > 0 {
			items, _ := assign.Decode(encoded, json.Unmarshal)
			_ = a.Assign(ctx, complete, items)
		}
		for id, status := range a.Statuses() {
			if t := v.Task(id); t != nil && !t.Status.State.Terminal() && (status.State > t.Status.State || status.State == t.Status.State && status.Err != t.Status.Err) {
				_ = h.site.Propose(ctx, store.SetStatus(id, status))
			}
		}
		select {
		case <-wake:
		case <-a.Changed():
		case <-ctx.Done():
			return
		}
	}
}

func (h *host) report(ctx context.Context, report nodeapi.VolumeReport) error {
	time.Sleep(50 * time.Millisecond) // tasks may be assigned meanwhile
	if !h.connected() {
		return errors.New("no connection")
	}
	h.mu.Lock()
	report.NodeID = h.nodeID
	h.mu.Unlock()
	body, _ := json.Marshal(report)
	_, err := h.site.control.Calls.Handle(ctx, "data.report", body)
	return err
}

func (h *host) store() *volume.Store {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.volumes
}

func (h *host) mountsOf(id string) []container.MountPoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mounts[id]
}

func (h *host) holders(name string) (ids []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, mounts := range h.mounts {
		if slices.ContainsFunc(mounts, func(m container.MountPoint) bool { return m.Name == name }) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Create creates the volumes of a container, as the engine does.
func (h *host) Create(ctx context.Context, req engine.CreateRequest) (string, error) {
	id, err := h.Runtime.Create(ctx, req)
	if err != nil {
		return "", err
	}
	mounts := slices.Clone(req.Request.HostConfig.Mounts)
	if req.Request.Image == "db" && h.site.world.hasImageVolume && !slices.ContainsFunc(mounts, func(m mount.Mount) bool { return m.Target == imageVolume }) {
		mounts = append(mounts, mount.Mount{Target: imageVolume})
	}
	for _, m := range mounts {
		v, err := h.store().Create(context.Background(), apivolume.CreateRequest{Name: m.Source})
		if err != nil {
			return "", err
		}
		h.mu.Lock()
		h.mounts[id] = append(h.mounts[id], container.MountPoint{Type: mount.TypeVolume, Name: v.Name, Destination: m.Target})
		h.unnamed[id+v.Name] = m.Source == ""
		h.mu.Unlock()
	}
	return id, nil
}

func (h *host) Inspect(ctx context.Context, ref string) (agent.Container, error) {
	c, err := h.Runtime.Inspect(ctx, ref)
	return withMounts(c, h.mountsOf(c.ID)), err
}

func (h *host) Start(ctx context.Context, ref string) error {
	c, err := h.Runtime.Inspect(ctx, ref)
	if err != nil || c.State == container.StateRunning {
		return err
	}
	started, err := h.databases.Admit(h.recordOf(c))
	if err != nil {
		return err
	}
	defer started()
	for _, m := range h.mountsOf(c.ID) {
		var dir string
		if err == nil {
			dir, err = h.store().Mount(ctx, m.Name, c.ID)
		}
		if err == nil && h.recordOf(c).Path == "postgres" {
			err = os.WriteFile(filepath.Join(dir, "PG_VERSION"), nil, 0o600)
		}
	}
	if err == nil {
		err = h.Runtime.Start(ctx, ref)
	}
	if err != nil {
		h.unmount(c.ID)
		return err
	}
	h.site.world.model.checkWriters(h)
	return nil
}

// recordOf describes a container for the guard of databases.
func (h *host) recordOf(c agent.Container) record.Record {
	rec := record.Record{ID: c.ID, Name: c.Labels[cluster.LabelTaskName], Swarm: true, Path: "postgres", Config: &container.Config{Labels: c.Labels}}
	if rec.State = (record.State{Status: c.State, Started: c.Started}); h.site.world.model.sharing || strings.HasPrefix(rec.Name, "cron") {
		rec.Path = "sleep"
	}
	for _, m := range h.mountsOf(c.ID) {
		m.RW = true
		rec.Mounts = append(rec.Mounts, record.Mount{MountPoint: m})
	}
	return rec
}

// All implements dbguard.Guard.Records.
func (h *host) All() (all []record.Record) {
	for _, c := range h.Running() {
		all = append(all, h.recordOf(c))
	}
	return all
}

func (h *host) Stop(ctx context.Context, ref string, timeout *int) error {
	c, _ := h.Runtime.Inspect(ctx, ref)
	err := h.Runtime.Stop(ctx, ref, timeout)
	if err == nil {
		h.unmount(c.ID)
	}
	return err
}

func (h *host) Kill(ctx context.Context, ref string) error {
	c, _ := h.Runtime.Inspect(ctx, ref)
	err := h.Runtime.Kill(ctx, ref)
	if err == nil {
		h.unmount(c.ID)
	}
	return err
}

func (h *host) unmount(id string) {
	for _, m := range h.mountsOf(id) {
		_ = h.store().Unmount(context.Background(), m.Name, id)
	}
}

// Remove also removes the anonymous volumes of a container.
func (h *host) Remove(ctx context.Context, ref string) error {
	c, _ := h.Runtime.Inspect(ctx, ref)
	if err := h.Runtime.Remove(ctx, ref); err != nil {
		return err
	}
	h.unmount(c.ID)
	h.mu.Lock()
	mounts := slices.DeleteFunc(slices.Clone(h.mounts[c.ID]), func(m container.MountPoint) bool { return !h.unnamed[c.ID+m.Name] })
	delete(h.mounts, c.ID)
	h.mu.Unlock()
	for _, m := range mounts {
		removeAnonymous(h.store(), m.Name)
	}
	return nil
}

// dataFile is the only file of a volume. It has a line for each write.
const dataFile = "writes"

// read returns the content of a volume, and the path of its file.
func (h *host) read(name string) (content []byte, path string, err error) {
	data, err := h.store().Data(name)
	if err != nil {
		return nil, "", err
	}
	path = filepath.Join(data.Path, dataFile)
	content, _ = os.ReadFile(path)
	return content, path, nil
}

type halfCloser struct{ net.Conn }

func (c halfCloser) CloseWrite() error { return c.Close() }

// dial returns a connection for a call of the leader.
func (h *host) dial() (net.Conn, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.link.Err() != nil {
		return nil, errors.New("it is not connected")
	}
	near, far := net.Pipe()
	go datacall.Serve(h.link, far, h.handle)
	return halfCloser{near}, nil
}

// handle does the steps that would need restic, and passes the others to the data server.
func (h *host) handle(ctx context.Context, req datacall.Request, _ io.Reader, out io.Writer) (reply datacall.Reply, err error) {
	select {
	case <-time.After(200 * time.Millisecond):
	case <-ctx.Done():
		return reply, ctx.Err()
	}
	switch req.Op {
	case datacall.Pull, datacall.Identify, datacall.Find, datacall.Stage:
		return reply, nil
	case datacall.Fetch:
		files, err := h.site.world.bucket.files(req.Repository.Path, req.Snapshot)
		for _, v := range req.Volumes {
			err = errors.Join(err, h.receive(v.Name, req.Transfer, files[v.Original]))
		}
		return reply, err
	case datacall.Freeze:
		return reply, h.freeze(req.Volumes)
	case datacall.Upload:
		if req.Recent {
			if err := h.freeze(req.Volumes); err != nil {
				return reply, err
			}
			reply.Taken = 200 * time.Millisecond
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		reply.Snapshot, reply.Sizes = h.site.world.bucket.add(h.site, req.Repository.Path, req.Tags, h.still), map[string]int64{}
		for name, content := range h.still {
			reply.Size, reply.Sizes[name] = reply.Size+int64(len(content)), int64(len(content))
		}
		return reply, nil
	}
	h.mu.Lock()
	server := h.server
	h.mu.Unlock()
	return datacall.Connect(func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		server.Accept(far)
		return halfCloser{near}, nil
	}).Call(ctx, &cluster.Node{ID: h.name}, req, nil, out)
}

func (h *host) receive(name, transfer string, content []byte) error {
	dir := h.store().Incoming(name, transfer)
	return errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, dataFile), content, 0o600))
}

func (h *host) freeze(volumes []cluster.TransferVolume) error {
	still := map[string][]byte{}
	for _, v := range volumes {
		content, _, err := h.read(v.Name)
		if err != nil {
			return err
		}
		still[v.Name] = content
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.still = still
	return nil
}
