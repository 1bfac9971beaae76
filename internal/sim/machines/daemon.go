package machines

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/apiserver/access/remote"
	"github.com/skep-dev/skep/internal/apiserver/access/sockets"
	"github.com/skep-dev/skep/internal/apiserver/doctor"
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/agent/agenttest"
	"github.com/skep-dev/skep/internal/node/feedserver"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/keptlog"
	"github.com/skep-dev/skep/internal/node/layerdb"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/uptime"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/dataserver"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sim/containers"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/swarm/peerapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/telemetry/history"
	"github.com/skep-dev/skep/internal/telemetry/requests"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
	"github.com/skep-dev/skep/internal/version"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// daemon is one run of a machine's daemon. Its parts are connected as in package daemon.
type daemon struct {
	*machine
	host      httpapi.Host
	health    *health.Board
	node      *membership.Node
	agent     atomic.Pointer[agent.Agent] // nil until the node is in a swarm
	managers  *httpapi.ManagerListener
	clients   *listeners.Group
	remote    atomic.Pointer[remote.Server] // nil until the API is served
	usage     *history.Recorder
	requests  *requests.Store
	gateway   *feedserver.Server
	permitter swarmapi.Permitter
	layerDB   *layerdb.Watcher
	leases    *dataserver.Leases

	parts  errgroup.Group
	cancel context.CancelFunc
}

func startDaemon(m *machine) *daemon {
	ctx, cancel := context.WithCancel(context.Background())
	d := &daemon{machine: m, health: health.New(m.log), managers: httpapi.NewManagerListener(), clients: listeners.New(m.log), cancel: cancel}
	d.host = httpapi.Host{ID: m.name, Version: version.Read().Version, DataRoot: m.path("data"), Host: hostinfo.Host{
		Hostname: m.name, Machine: "x86_64", CPUs: 4, Memory: 8 << 30, Plugins: pluginclient.New(pluginclient.Dirs{}),
	}}
	d.startNode(ctx)
	d.startAPI(ctx)
	return d
}

func (d *daemon) stop() error {
	d.cancel()
	return errors.Join(d.parts.Wait(), d.gateway.Close())
}

func (d *daemon) describe() swarm.NodeDescription { return d.host.Describe(d.host.Version, d.labels) }

// startNode starts the parts by which the machine takes part in a swarm.
func (d *daemon) startNode(ctx context.Context) {
	logs, err := keptlog.Open(d.path("logs"), 1<<20)
	d.fleet.must(err)
	target := bucket(d.fleet.Root + "/.bucket")
	data := dataserver.New(dataserver.Config{
		VolumeRoot: d.path("volumes"), RunDir: d.path("run/data"), Volumes: d.engine.Volumes, Log: d.log,
		Engine: d.engine, Restic: target.runner(), MakeRoom: func(context.Context, string, int64) {},
		Dial: func(ctx context.Context, nodeID, addr string) (net.Conn, error) {
			return d.node.DialPeer(ctx, nodeID, addr)
		},
		Simulated: d.diskUse,
	})
	d.leases = data.Leases
	founded := make(chan struct{}, 1)
	boot := uptime.Open(d.path("data/uptime.json"), ident.New(), d.log)
	d.parts.Go(func() error { return boot.Run(ctx) })
	d.usage = history.NewRecorder(func() []history.Counters { return []history.Counters{{Memory: 64 << 20}} }) // containers use nothing
	d.usage.Week = history.OpenWeek(d.path("data/figures"))
	d.requests = requests.Open(d.path("data/requests"))
	load := traffic.NewNode()
	d.gateway = d.newFeedServer(load)
	peers := peerapi.New(append(swarmapi.DataRoutes(data), swarmapi.DashboardRoute(d.remote.Load)), d.log)
	d.layerDB = layerdb.New(layerdb.Config{Records: d.engine.Records, Containers: d.engine, Log: d.log})
	d.node = membership.New(d.fleet.lan.Attach(d.ip, membership.Config{
		Dir: d.path("data/swarm"), Founded: founded, NewAgent: d.newAgent, Describe: d.describe,
		CheckTask: agent.CheckTask, Connected: data.Connected, Health: d.health, Log: d.log,
		Accept: map[string]func(net.Conn){swarmapi.Kind: d.managers.Add, datacall.Kind: target.accept(ctx, d.engine.Volumes, data.Accept)},
		Restic: target.runner(), Rebooter: noRebooter(boot.Start()), AcceptPeer: peers.Accept, Traffic: load,
		Streams: map[string]dispatch.StreamHandler{
			nodeapi.KindSiteCheck:   d.gateway.ServeSiteCheck,
			nodeapi.KindListeners:   containers.Sockets{Engine: d.engine}.ServeListeners,
			nodeapi.KindMaintenance: d.gateway.ServeMaintenance,
			nodeapi.KindDatabases:   swarmapi.ServeDatabases(d.layerDB.Refresh, data.Refresh),
			nodeapi.KindFigures:     swarmapi.ServeFigures(d.usage.Week),
			nodeapi.KindRequests:    swarmapi.ServeRequests(d.requests),
			nodeapi.KindConnections: swarmapi.ServeConnections(func(context.Context, nodeapi.ConnectionQuery) (nodeapi.Connections, error) {
				return nil, nil // its containers do not connect to each other
			}),
			servicelogs.Kind:      servicelogs.Serve(d.engine, logs),
			servicelogs.KindKept:  servicelogs.ServeKept(logs),
			servicelogs.KindTrace: servicelogs.ServeTrace(func(task string) []skepapi.Step { return d.agent.Load().Steps(task) }),
		},
		Tail: func(ctx context.Context, task string) string { return swarmapi.Tail(ctx, d.node, task) },
		Lines: func(ctx context.Context, task string, n int, since time.Time) []string {
			return swarmapi.Lines(ctx, d.node, task, n, since)
		},
		Permit: d.permitter.Permit, RunJob: d.runJob, ListBranches: listBranches, CopyFiles: d.engine.Images.CopyFiles, Usage: d.usage,
		Registry: digestOf,
		Requests: func(ctx context.Context, q nodeapi.RequestQuery) skepapi.Requests {
			return swarmapi.Requests(ctx, d.node, q)
		},
		SealedRegistry: func(ctx context.Context, _ nodeapi.ImageRights, ref, auth string) (string, error) {
			return digestOf(ctx, ref, auth)
		},
	}))
	reporter := membership.Reporter{Node: d.node}
	d.layerDB.Report = reporter.Databases
	d.parts.Go(func() error { return d.node.Run(ctx) })
	d.parts.Go(func() error { return d.layerDB.Run(ctx) })
	d.parts.Go(func() error { return peers.Run(ctx) })
	d.parts.Go(func() error { return d.usage.Run(ctx) })
	d.parts.Go(func() error { return data.Run(ctx, reporter.Volumes) })
	d.parts.Go(func() error { return swarmapi.Events(d.node, d.engine.Events, founded).Run(ctx) })
}

// newFeedServer returns the node's side of the gateway.
func (d *daemon) newFeedServer(load *traffic.Node) *feedserver.Server {
	d.fleet.must(os.MkdirAll(d.path("run/gateway"), 0o700)) // the container mounts it
	return feedserver.New(feedserver.Config{
		Dir: d.path("run/gateway"), Traffic: load, Requests: d.usage.Week.AddRequests, Keep: d.requests.Add, Log: d.log,
		Listen: func() (net.Listener, error) { return d.fleet.lan.Listen(d.ip, d.engine.Feed.String()) },
		Dial:   func(ctx context.Context, _, addr string) (net.Conn, error) { return d.fleet.lan.Dial(ctx, d.ip, addr) },
		Storage: func(ctx context.Context, req nodeapi.StorageRequest) ([]cluster.GatewayFile, error) {
			return d.node.Storage(ctx, req)
		},
		DialDashboard: func(ctx context.Context, client netip.AddrPort) (net.Conn, error) {
			return swarmapi.DialDashboard(ctx, d.node, client)
		},
	})
}

// noRebooter is a host that the swarm cannot reboot.
type noRebooter cluster.Start

func (r noRebooter) Boot() cluster.Boot { return cluster.Boot{Start: cluster.Start(r)} }

func (noRebooter) Reboot(context.Context) error {
	return errs.NotImplementedf("reboots are not simulated")
}

// digestOf implements follow.Registry.
func digestOf(ctx context.Context, ref, _ string) (string, error) {
	found, err := containers.Images{}.Digest(ctx, ref, nil)
	return found.Descriptor.Digest.String(), err
}

func (d *daemon) newAgent(nodeID string) membership.Agent {
	a := agent.New(agent.Config{
		Dir: d.path("data/agent"), RunDir: d.path("run/agent"), NodeID: nodeID, Describe: d.describe,
		Runtime: d.runtime(), Network: &agenttest.Network{}, LocalVolumes: volume.Keeper{Store: d.engine.Volumes},
		Gateway: d.gateway, Sockets: containers.Sockets{Engine: d.engine}, Retain: d.layerDB.Retain, Leases: d.leases,
		Chown: func(string, int, int) error { return nil }, Health: d.health, Log: d.log,
	})
	d.agent.Store(a)
	return a
}

func (m *machine) runtime() agent.Runtime {
	images := m.engine.Images
	return agent.Host{Engine: m.engine, Events: m.engine.Events, Images: images, Fetch: images.FetchForTask}
}

// startAPI serves the API at the machine's socket, at the sockets of limited clients and on the network.
func (d *daemon) startAPI(ctx context.Context) {
	group := d.clients
	audit := swarmapi.AuditLog(d.node, d.name, d.engine.Events, d.log)
	server := swarmapi.Remote(d.node, d.name, group, audit, d.log)
	d.remote.Store(server)
	server.Listen = func(_, addr string) (net.Listener, error) { return d.fleet.lan.Listen(d.ip, addr) }
	limited := &sockets.Sockets{
		File: d.path("data/sockets.json"), Group: group, InMemory: true, Log: d.log,
		Listen: func(path, _ string) (net.Listener, error) { return d.fleet.listenUnix(d.machine, path) },
	}
	api := &httpapi.Server{
		Host: d.host, Events: d.engine.Events, Engine: d.engine, Images: d.engine.Images, Volumes: d.engine.Volumes,
		Managers: d.managers, Sockets: limited, Authenticate: server.Authenticate, Audit: audit.Record, Log: d.log,
		SwarmImages:   d.engine.Images,
		GatewayPorts:  func() []swarm.PortConfig { return nil },
		ServiceLabels: func(task string) map[string]string { return d.agent.Load().ServiceLabels(task) },
	}
	api.Page = swarmapi.Page(server, group, d.pipe, d.log)
	api.Host.Problems = d.node.Problems
	swarmapi.Connect(api, d.node, swarmapi.Host{
		Networks: noNetworks{}, Usage: d.usage, Seals: func() cluster.Seals { return nil },
		Doctor: &doctor.Doctor{Host: &d.host.Host, Health: d.health, Underlay: func() string { return "" }},
	})
	d.permitter.API.Store(api)
	socket, err := d.fleet.listenUnix(d.machine, d.path("skep.sock"))
	limited.Seals = api.Seals
	d.fleet.must(errors.Join(err, limited.Open()))
	d.parts.Go(func() error { return limited.Run(ctx) })
	d.parts.Go(func() error { return audit.Run(ctx) })
	d.parts.Go(func() error { return server.Run(ctx) })
	d.parts.Go(func() error { return api.Serve(ctx, socket, group) })
}

// pipe implements swarmapi.Pipe.
func (d *daemon) pipe() (near, far net.Conn, err error) {
	near, far = d.fleet.lan.Pipe(d.ip)
	return near, far, nil
}

// noNetworks is a host that has only the networks of its swarm.
type noNetworks struct{}

func (noNetworks) List(context.Context) ([]network.Inspect, error) { return nil, nil }

func (noNetworks) Create(context.Context, network.CreateRequest) (network.CreateResponse, error) {
	return network.CreateResponse{}, errs.NotImplementedf("local networks are not simulated")
}

func (noNetworks) Inspect(_ context.Context, ref string) (network.Inspect, error) {
	return network.Inspect{}, networkNotFound(ref)
}

func (noNetworks) Remove(_ context.Context, ref string) error { return networkNotFound(ref) }

func networkNotFound(ref string) error { return errs.NotFoundf("network %s not found", ref) }
