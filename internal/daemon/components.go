package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/apiserver/access/remote"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/build"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/cgroup"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/feedserver"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/image/share"
	"github.com/skep-dev/skep/internal/node/image/whoami"
	"github.com/skep-dev/skep/internal/node/layerdb"
	"github.com/skep-dev/skep/internal/node/network"
	"github.com/skep-dev/skep/internal/node/network/pool"
	"github.com/skep-dev/skep/internal/node/plugin"
	"github.com/skep-dev/skep/internal/node/pressure"
	"github.com/skep-dev/skep/internal/node/reclaim"
	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/node/sealed"
	"github.com/skep-dev/skep/internal/node/uptime"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/csi"
	"github.com/skep-dev/skep/internal/node/volume/dataserver"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/peerapi"
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/telemetry/history"
	"github.com/skep-dev/skep/internal/telemetry/requests"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// components are the parts of the daemon that run containers on this host.
type components struct {
	host     *hostinfo.Host
	health   *health.Board
	measured *counters.Set
	usage    *history.Recorder
	requests *requests.Store
	uptime   *uptime.File
	traffic  *traffic.Node
	gateway  *feedserver.Server
	data     *dataserver.Server
	layerDB  *layerdb.Watcher
	events   *eventbus.Bus
	engine   *engine.Engine
	images   *image.Store
	share    *share.Service
	peers    *peerapi.Server
	builds   *build.Builder
	volumes  *volume.Store
	networks *network.Manager
	sealed   *sealed.Stacks
	stores   *reclaim.Stores
	disk     *reclaim.Reclaimer
	kills    *pressure.Kills
	link     *link
	agent    atomic.Pointer[agent.Agent] // the one that was created last, or nil
	starts   chan struct{}               // limits how many containers start at the same time
	founded  chan struct{}               // signals swarmevents that this node has created a swarm
	closers  []func() error

	permitter    swarmapi.Permitter
	apiListeners *listeners.Group              // of the clients that are not at the daemon's own sockets
	remote       atomic.Pointer[remote.Server] // nil until the API is served
	plugins      *plugin.Store
	swarmPlugins *plugin.Follower
	redescribe   chan struct{} // signals that the state of a plugin has changed
	logDriver    string        // the default, which may be a plugin
	csi          *csi.Plugins
	csiMounts    *csi.Mounts
}

// recheck updates the conditions about the firewall, devices and plugins, because users may just have fixed them.
func (r *components) recheck() {
	r.networks.LookAtFirewall()
	_, bad := r.host.Devices()
	r.health.Replace(health.BadDevice, bad)
	r.reportPlugins()
}

// close closes the components in the reverse order of their creation.
func (r *components) close() error {
	var errs []error
	for i := len(r.closers) - 1; i >= 0; i-- {
		errs = append(errs, r.closers[i]())
	}
	return errors.Join(errs...)
}

// open creates the components. The records of containers come first, because the image store and
// the volume store need them to find out what is in use.
func open(ctx context.Context, c *Config, host *hostinfo.Host, id string, log *slog.Logger) (_ *components, err error) {
	r := &components{
		host: host, health: health.New(log), measured: &counters.Set{}, traffic: traffic.NewNode(), events: eventbus.New(),
		link: &link{}, starts: engine.NewStarts(), founded: make(chan struct{}, 1), apiListeners: listeners.New(log),
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.close())
		}
	}()
	programs, err := c.programs()
	if err != nil {
		return r, err
	}
	conf := engine.Config{
		Host: host, DataRoot: c.DataRoot, ExecRoot: c.ExecRoot, CgroupParent: c.CgroupParent,
		Namespace: c.ContainerdNamespace, Containerd: c.Containerd,
		LogDriver: c.LogDriver, LogOpts: c.LogOpts, Runtimes: programs,
		Starts: r.starts, Health: r.health, Measured: r.measured, Log: log.With("component", "engine"),
	}
	if err := (spec.Daemon{Host: *host}).ReplaceAppArmor(); err != nil { // containers can still start with the old profile
		r.health.Set(health.AppArmor, "docker-default", err.Error())
	}
	if conf.Defaults, err = defaults(c); err != nil {
		return r, err
	}
	if conf.Layers, err = engine.OpenLayers(ctx, conf); err != nil {
		return r, err
	}
	r.closers = append(r.closers, conf.Layers.Close)
	if conf.Records, err = record.Open(c.DataRoot, r.health, conf.Log); err != nil {
		return r, err
	}
	r.openDisk(c, conf.Records, log.With("component", "reclaim"))
	r.openImages(c, conf, log.With("component", "image"))
	r.kills = pressure.OpenKills(filepath.Join(c.DataRoot, "memory-kills.json"), r.health, log.With("component", "pressure"))
	conf.BeforeRemoval, conf.Killed = r.beforeRemoval(conf.Log), r.kills.Add
	conf.Records.MigrateImages(func(config, name string) (string, ocispec.Descriptor, error) {
		return r.images.OfConfig(ctx, config, name)
	})
	r.volumes, err = volume.New(volume.Config{
		Root: filepath.Join(c.DataRoot, "volumes"), RunDir: filepath.Join(c.ExecRoot, "volumes"), Holders: conf.Records.UsersOfVolume,
		Plugins: host.Plugins, Publish: r.events.Publish, Health: r.health, Log: log.With("component", "volume"),
		Sealed: func(stack string) bool { return r.sealed.Seals()[stack] != nil }, // opened before any volume is created
	})
	if err != nil {
		return r, err
	}
	if err := r.openPlugins(ctx, c, conf, log.With("component", "plugin")); err != nil {
		return r, err
	}
	if err := r.openNetworks(c, id, conf.Records, log); err != nil {
		return r, err
	}
	conf.HoldSealed = r.sealed.Hold
	conf.Events, conf.Images, conf.Volumes, conf.Networks = r.events, r.images, r.volumes, r.networks
	conf.Contents = volume.Contents{Store: r.volumes}
	r.layerDB = layerdb.New(layerdb.Config{Records: conf.Records, Report: r.reportDatabases, Log: log.With("component", "layerdb")})
	conf.Holds = r.layerDB.Holds
	if r.engine, err = engine.New(ctx, conf); err != nil {
		return r, err
	}
	r.closers = append(r.closers, r.engine.Close)
	r.layerDB.Containers, r.stores.Holds = engine.LayerData{Engine: r.engine}, r.layerDB.Holds
	r.usage = history.NewRecorder(r.engine.Counters)
	r.usage.Week = history.OpenWeek(filepath.Join(c.DataRoot, "figures"))
	r.requests = requests.Open(filepath.Join(c.DataRoot, "requests"))
	r.gateway = feedserver.New(feedserver.Config{
		Dir: filepath.Join(c.ExecRoot, "gateway"), Images: r.images, Storage: r.link.Storage, Traffic: r.traffic, Log: log.With("component", "gateway"),
		Requests: r.usage.Week.AddRequests, Keep: r.requests.Add, DialDashboard: r.link.DialDashboard,
	})
	r.closers = append(r.closers, r.gateway.Close)
	r.data = newDataServer(c, r, log.With("component", "data"))
	r.peers = peerapi.New(r.peerRoutes(), log.With("component", "peers"))
	boot, _ := bootID()
	r.uptime = uptime.Open(filepath.Join(c.DataRoot, "uptime.json"), boot, log)
	r.openBuilds(c, conf, log.With("component", "build"))
	r.stores.Engine, r.stores.Volumes, r.stores.Builds = r.engine, r.volumes, r.builds
	return r, nil
}

// watchPressure reports shortages of memory and CPU time, until ctx ends.
func (r *components) watchPressure(ctx context.Context, c *Config) error {
	return pressure.Run(ctx, pressure.Config{
		CPUs: r.host.CPUs, Memory: cgroup.New(r.host, cmp.Or(c.CgroupParent, "/skep")).Memory, HostCPU: cgroup.HostCPU,
		Counters: r.engine.Counters, Kills: r.kills, Health: r.health,
	})
}

// openBuilds creates the builder, which needs the engine and the networks.
func (r *components) openBuilds(c *Config, conf engine.Config, log *slog.Logger) {
	r.builds = build.New(build.Config{
		Root: filepath.Join(c.DataRoot, "build"), Client: conf.Layers.Client, Namespace: conf.Layers.Namespace, Snapshotter: conf.Layers.Snapshotter,
		CgroupParent: cmp.Or(c.CgroupParent, "/skep"), Runc: r.engine.Programs().Runc, AppArmor: spec.Daemon{Host: *r.host}.DefaultAppArmor,
		Images: r.images, Networks: r.networks, Network: cmp.Or(conf.Defaults.Network, "bridge"), Keep: r.keepStep, Log: log,
		Host: r.host, MakeRoom: r.disk.Prepare, PrivateCgroups: conf.Defaults.Cgroupns.IsPrivate(),
		SealedCgroup: r.sealed.Hold, FetchBase: r.share.FetchBase, IsSwarmImage: r.share.IsSwarmImage,
		SealedBase: func(rights nodeapi.ImageRights) build.BaseImages {
			return share.SealedBases{Service: r.share, Rights: rights}
		},
	})
	r.closers = append(r.closers, r.builds.Close)
}

// openNetworks reads the seals, and creates the network manager, which needs them for running containers.
func (r *components) openNetworks(c *Config, id string, records *record.Store, log *slog.Logger) (err error) {
	r.sealed = sealed.Open(sealed.Config{
		File: filepath.Join(c.DataRoot, "seals.json"), Host: r.host, CgroupParent: cmp.Or(c.CgroupParent, "/skep"), Containers: records.All,
		Refused: func() map[string][]cluster.Refusal { return r.networks.Refused() }, // created below
		Health:  r.health, Log: log.With("component", "sealed"),
	})
	nets := c.networks()
	nets.HostID, nets.Users, nets.DataAddr, nets.NodeID, nets.Swarm = id, r.host.Users, r.link.DataAddr, r.link.NodeID, r.link
	nets.Plugins, nets.Publish, nets.Health, nets.Measured, nets.Log = r.host.Plugins, r.events.Publish, r.health, r.measured, log.With("component", "network")
	nets.ResolverSockets, nets.Boundary = r.resolverSockets(c), r.sealed.Boundary
	nets.InUse = func(service string) { r.traffic.Add(traffic.Load{Service: service}) }
	nets.Disconnect = func(ctx context.Context, container, network string) error {
		return r.engine.DisconnectNetwork(ctx, container, network, true) // force
	}
	r.networks, err = network.New(nets)
	return err
}

// peerRoutes returns what other nodes can ask of this one, and who may.
func (r *components) peerRoutes() []peerapi.Route {
	return append(swarmapi.DataRoutes(r.data),
		peerapi.Route{Pattern: share.BlobRoute, Allow: r.share.AllowBlob, Serve: r.share.ServeBlob},
		swarmapi.DashboardRoute(r.remote.Load))
}

// openImages creates the image store, and the service that shares its images with other nodes.
func (r *components) openImages(c *Config, conf engine.Config, log *slog.Logger) {
	r.images = image.New(image.Config{
		Client: conf.Layers.Client, Namespace: conf.Layers.Namespace, Snapshotter: conf.Layers.Snapshotter,
		IngestDir: conf.Layers.IngestDir, Built: func(id string) { r.stores.Hold(id); r.disk.Wake() }, Held: r.stores.Held,
		Needed:   func(ctx context.Context, refs []string) ([]string, error) { return r.share.Needed(ctx, refs) },
		Insecure: c.Insecure, Mirrors: c.Mirrors, Downloads: c.Downloads, Keep: []string{whoami.Image, feedserver.Image},
		Publish: r.events.Publish, InUse: conf.Records.UserOfImage, Users: conf.Records.UsersOfImages,
		Measured: r.measured, Log: log,
	})
	r.share = share.New(share.Config{
		Images: r.images, Ask: r.link.AskAboutImages, Dial: r.link.DialPeer, MakeRoom: r.disk.Fetch, Log: log,
	})
	r.stores.Images = r.images
}

// networks returns the part of the configuration of this host's networks that comes from the daemon's settings.
func (c *Config) networks() network.Config {
	return network.Config{
		Dir: filepath.Join(c.DataRoot, "network"), ExecDir: filepath.Join(c.ExecRoot, "network"),
		Bridge: c.Bridge, BIP: c.BridgeIP, FixedCIDR: c.FixedCIDR, AddressPools: pools(c.AddressPools), MTU: c.MTU,
		IPv6: c.IPv6, BIP6: c.BridgeIP6, FixedCIDR6: c.FixedCIDR6, Direct: c.DirectRouting, AcceptMark: c.AcceptMark,
		DefaultGateways: slices.DeleteFunc([]netip.Addr{c.Gateway, c.Gateway6}, func(a netip.Addr) bool { return !a.IsValid() }),
		NoICC:           !c.ICC, NoMasquerade: !c.Masquerade, NoRules: !c.Rules, NoRules6: !c.Rules6, NoForwarding: !c.Forwarding,
		PublishIP: c.PublishIP, HostGateway: c.HostGateway, Options: c.NetworkOpts,
		ForwardDNS: c.DNS, DNSSearch: c.DNSSearch, DNSOptions: c.DNSOptions,
	}
}

// validateHost checks the settings that depend on the host's files, users and addresses. It changes
// nothing on the host.
func (c *Config) validateHost() error {
	containerDefaults, err := defaults(c)
	if err != nil {
		return err
	}
	nets := c.networks()
	_, tlsErr := c.tls()
	errs := []error{containerDefaults.Validate(), nets.Validate(), tlsErr, runtime.Check()}
	if c.UsernsRemap != "default" { // the user "default" is created at the start
		_, err := hostinfo.ParseUsers(c.UsernsRemap)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// defaults returns the settings for containers that do not have their own.
func defaults(c *Config) (spec.Defaults, error) {
	profile, err := c.seccomp()
	var net string
	if c.Bridge == network.NoBridge { // containers only get a loopback interface
		net = "none"
	}
	return spec.Defaults{
		Network: net,
		ShmSize: c.ShmSize, IPC: container.IpcMode(c.IPCMode), Cgroupns: container.CgroupnsMode(c.CgroupnsMode),
		StopTimeout: &c.StopTimeout, Seccomp: profile, NoNewPrivileges: c.NoNewPrivileges, Runtime: c.Runtime,
		Ulimits: ulimits(c.Ulimits), Init: c.Init, RotateLogs: c.rotatesLogs(),
	}, err
}

func ulimits(by map[string]*units.Ulimit) []*units.Ulimit {
	var all []*units.Ulimit
	for _, l := range by {
		all = append(all, l)
	}
	return all
}

func pools(from []AddressPool) []pool.Pool {
	var to []pool.Pool
	for _, p := range from {
		to = append(to, pool.Pool{Base: p.Base, Size: p.Size})
	}
	return to
}
