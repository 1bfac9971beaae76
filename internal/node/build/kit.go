package build

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/defaults"
	"github.com/containerd/containerd/v2/pkg/gc"
	"github.com/containerd/containerd/v2/plugins/diff/walking"
	"github.com/containerd/platforms"
	"github.com/moby/buildkit/cache/metadata"
	"github.com/moby/buildkit/cache/remotecache"
	"github.com/moby/buildkit/cache/remotecache/inline"
	localcache "github.com/moby/buildkit/cache/remotecache/local"
	registrycache "github.com/moby/buildkit/cache/remotecache/registry"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/cmd/buildkitd/config"
	"github.com/moby/buildkit/control"
	"github.com/moby/buildkit/executor/resources"
	"github.com/moby/buildkit/executor/runcexecutor"
	"github.com/moby/buildkit/frontend"
	"github.com/moby/buildkit/frontend/gateway"
	"github.com/moby/buildkit/frontend/gateway/forwarder"
	"github.com/moby/buildkit/session"
	containerdsnapshot "github.com/moby/buildkit/snapshot/containerd"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/bboltcachestorage"
	"github.com/moby/buildkit/util/db/boltutil"
	"github.com/moby/buildkit/util/disk"
	"github.com/moby/buildkit/util/entitlements"
	"github.com/moby/buildkit/util/grpcerrors"
	"github.com/moby/buildkit/util/leaseutil"
	"github.com/moby/buildkit/worker"
	"github.com/moby/buildkit/worker/base"
	workerlabel "github.com/moby/buildkit/worker/label"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/boltfile"
	"github.com/skep-dev/skep/internal/limit/inbound"
)

// The files in the builder's directory.
const (
	cacheFile    = "cache.db"    // maps cache keys to results
	historyFile  = "history.db"  // the build history, for buildx
	metadataFile = "metadata.db" // the metadata of results
	reportedFile = "told"        // steps without a layer that count as cached; see reportedSteps
	executorDir  = "run"         // running containers of RUN
	contextsDir  = "contexts"    // the contexts of running builds
	networksDir  = "net"         // files of containers' networks
)

// kit is a running BuildKit.
type kit struct {
	worker   *builtWorker
	control  *control.Controller
	sessions *session.Manager
	uploads  *uploads
	server   *grpc.Server
	listener *inbound.Listener // server accepts its clients here
	client   *client.Client    // for builds that this process starts
}

// keepaliveTime is how long a client may be idle before it is pinged, and how long it then has to answer.
const keepaliveTime = 20 * time.Second

func newKit(cfg Config) (_ *kit, err error) {
	k := &kit{uploads: newUploads(), listener: inbound.NewListener("buildkit")}
	if k.sessions, err = session.NewManager(); err != nil {
		return nil, err
	}
	ctx := context.Background()
	if err := dropDamaged(ctx, cfg); err != nil {
		return nil, fmt.Errorf("a damaged build cache: %w", err)
	}
	for _, name := range []string{cacheFile, historyFile, metadataFile} {
		if err := boltfile.Compact(filepath.Join(cfg.Root, name)); err != nil {
			cfg.Log.Warn("cannot compact a database of the build cache", "name", name, "err", err)
		}
	}
	w, err := newWorker(ctx, cfg, k.uploads)
	if err != nil {
		return nil, err
	}
	k.worker = w
	if k.control, err = newController(ctx, cfg, w, k.sessions); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	k.server = grpc.NewServer(
		grpc.UnaryInterceptor(grpcerrors.UnaryServerInterceptor), grpc.StreamInterceptor(grpcerrors.StreamServerInterceptor),
		grpc.MaxRecvMsgSize(defaults.DefaultMaxRecvMsgSize), grpc.MaxSendMsgSize(defaults.DefaultMaxSendMsgSize),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTime}), // ends a build whose client is gone
		grpc.WaitForHandlers(true), // Stop returns only when no handler uses the databases
	)
	k.control.Register(k.server)
	go k.server.Serve(k.listener)
	k.client, err = client.New(ctx, "", client.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		return ours, k.listener.Offer(ctx, theirs)
	}))
	if err != nil {
		return nil, errors.Join(err, k.close())
	}
	return k, nil
}

// closeTime is how long close waits for cancelled builds.
const closeTime = 10 * time.Second

func (k *kit) close() error {
	var err error
	if k.client != nil {
		err = k.client.Close()
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		k.server.Stop()
	}()
	select {
	case <-stopped:
	case <-time.After(closeTime):
	}
	return errors.Join(err, k.control.Close())
}

// newController connects the solver to its frontends and caches.
func newController(ctx context.Context, cfg Config, w *builtWorker, sessions *session.Manager) (*control.Controller, error) {
	workers := &worker.Controller{}
	if err := workers.Add(w); err != nil {
		return nil, err
	}
	gatewayFrontend, err := gateway.NewGatewayFrontend(workers.Infos(), nil)
	if err != nil {
		return nil, err
	}
	store, err := bboltcachestorage.NewStore(filepath.Join(cfg.Root, cacheFile))
	if err != nil {
		return nil, err
	}
	history, err := boltutil.SafeOpen(filepath.Join(cfg.Root, historyFile), 0o600, nil)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	maxHistory := int64(50)
	c, err := control.NewController(control.Opt{
		SessionManager: sessions, WorkerController: workers,
		Frontends: map[string]frontend.Frontend{
			"dockerfile.v0": forwarder.NewGatewayForwarder(workers.Infos(), cfg.buildDockerfile),
			imageFrontend:   gatewayFrontend,
			sealedFrontend:  forwarder.NewGatewayForwarder(workers.Infos(), w.sealed.frontend),
		},
		CacheManager: solver.NewCacheManager(ctx, "local", store, worker.NewCacheResultStorage(workers)), CacheStore: store,
		ResolveCacheExporterFuncs: map[string]remotecache.ResolveCacheExporterFunc{
			"inline":   inline.ResolveCacheExporterFunc(),
			"local":    localcache.ResolveCacheExporterFunc(sessions),
			"registry": registrycache.ResolveCacheExporterFunc(sessions, cfg.Images.Hosts),
		},
		ResolveCacheImporterFuncs: map[string]remotecache.ResolveCacheImporterFunc{
			"local":    localcache.ResolveCacheImporterFunc(sessions),
			"registry": registrycache.ResolveCacheImporterFunc(sessions, w.ContentStore(), cfg.Images.Hosts),
		},
		Entitlements: []string{string(entitlements.EntitlementNetworkHost)},
		HistoryDB:    history, HistoryConfig: &config.HistoryConfig{MaxEntries: &maxHistory},
		LeaseManager: w.LeaseManager(), ContentStore: w.ContentStore(), GarbageCollect: w.GarbageCollect,
	})
	if err != nil { // if they stayed open, the next attempt would block on their locks
		return nil, errors.Join(err, history.Close(), store.Close())
	}
	return c, nil
}

// newWorker returns a BuildKit worker that stores results in the daemon's containerd, and runs commands with
// the daemon's runc and networks.
func newWorker(ctx context.Context, cfg Config, uploads *uploads) (*builtWorker, error) {
	if err := os.MkdirAll(cfg.Root, 0o711); err != nil {
		return nil, err
	}
	id, err := base.ID(cfg.Root)
	if err != nil {
		return nil, err
	}
	md, err := metadata.NewStore(filepath.Join(cfg.Root, metadataFile))
	if err != nil {
		return nil, err
	}
	blobs := containerdsnapshot.NewContentStore(cfg.Client.ContentStore(), cfg.Namespace)
	opt := base.WorkerOpt{
		ID: id, Root: cfg.Root, MetadataStore: md, MountPoolRoot: filepath.Join(cfg.Root, "mounts"),
		Labels:       labels(cfg),
		Platforms:    []ocispec.Platform{platforms.Normalize(platforms.DefaultSpec())},
		GCPolicy:     gcPolicy(cfg.Root),
		ContentStore: blobs, Applier: applier{cfg.Client.DiffService(), cfg.Namespace}, Differ: walking.NewWalkingDiff(blobs),
		ImageStore: cfg.Images.Names(), RegistryHosts: cfg.Images.Hosts,
		LeaseManager:   leaseutil.WithNamespace(cfg.Client.LeasesService(), cfg.Namespace),
		ParallelismSem: semaphore.NewWeighted(int64(2 * runtime.NumCPU())),
	}
	opt.Snapshotter = newSnapshotter(cfg, opt.LeaseManager)
	opt.GarbageCollect = garbageCollector(opt.LeaseManager)
	if opt.ResourceMonitor, err = resources.NewMonitor(); err != nil {
		return nil, errors.Join(err, md.Close())
	}
	if err := addExecutor(cfg, &opt); err != nil {
		return nil, errors.Join(err, md.Close())
	}
	w, err := base.NewWorker(ctx, opt)
	if err != nil {
		return nil, errors.Join(err, md.Close())
	}
	built, err := newBuiltWorker(w, cfg.Images, uploads)
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return built, nil
}

// labels returns the worker's labels. Clients resolve host-gateway in --add-host themselves, from the label
// host-gateway-ip. The snapshotter's name tells buildx that images are stored in containerd; without that label, buildx
// refuses to export caches and archives, and to build for several platforms.
func labels(cfg Config) map[string]string {
	all := map[string]string{workerlabel.Snapshotter: cfg.Snapshotter}
	if addrs, err := cfg.Networks.HostGateway(); err == nil {
		all["org.mobyproject.buildkit.worker.moby.host-gateway-ip"] = addrs[0]
	}
	return all
}

// addExecutor adds the executor for the commands of RUN.
func addExecutor(cfg Config, opt *base.WorkerOpt) error {
	profile, err := cfg.AppArmor()
	if err != nil {
		return err
	}
	opt.NetworkProviders = networkProviders(cfg)
	runc, err := runcexecutor.New(runcexecutor.Opt{
		Root: filepath.Join(cfg.Root, executorDir), CommandCandidates: []string{cfg.Runc},
		DefaultCgroupParent: cfg.CgroupParent, ApparmorProfile: profile, ResourceMonitor: opt.ResourceMonitor,
		OOMScoreAdj: new(cluster.OOMScoreExpendable),
	}, opt.NetworkProviders)
	opt.Executor = yieldingExecutor{runc, cfg}
	return err
}

// garbageCollector returns a function that triggers containerd's garbage collection by deleting a lease
// synchronously.
func garbageCollector(manager *leaseutil.Manager) func(context.Context) (gc.Stats, error) {
	return func(ctx context.Context) (gc.Stats, error) {
		l, err := manager.Create(ctx, leases.WithRandomID())
		if err != nil {
			return nil, err
		}
		return nil, manager.Delete(ctx, l, leases.SynchronousDelete)
	}
}

// gcPolicy returns the cache's limits of disk space: BuildKit's defaults, which depend on the size of the
// disk.
func gcPolicy(root string) []client.PruneInfo {
	stat, err := disk.GetDiskStat(root)
	if err != nil {
		stat = disk.DiskStat{}
	}
	var all []client.PruneInfo
	for _, p := range config.DefaultGCPolicy(config.GCConfig{}, stat) {
		all = append(all, client.PruneInfo{
			All: p.All, Filter: p.Filters, KeepDuration: p.KeepDuration.Duration,
			ReservedSpace: p.ReservedSpace.AsBytes(stat), MaxUsedSpace: p.MaxUsedSpace.AsBytes(stat), MinFreeSpace: p.MinFreeSpace.AsBytes(stat),
		})
	}
	return all
}
