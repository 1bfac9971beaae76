package daemon

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/apiserver/doctor"
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/follow"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/image/share"
	"github.com/skep-dev/skep/internal/node/network"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// swarmNode creates the node, which connects the components to the swarm.
func swarmNode(l *live, host httpapi.Host, r *components, managers *httpapi.ManagerListener, log *slog.Logger) *membership.Node {
	c := l.current.Load()
	describeHost := func() api.NodeDescription { return host.Describe(host.Version, l.current.Load().labels()) }
	node := membership.New(membership.Config{
		Dir: filepath.Join(c.DataRoot, "swarm"), Founded: r.founded,
		NewAgent: func(nodeID string) membership.Agent {
			a := agent.New(agent.Config{
				Dir: filepath.Join(c.DataRoot, "agent"), RunDir: filepath.Join(c.ExecRoot, "agent"),
				Runtime: agent.Host{Engine: r.engine, Events: r.events, Images: r.images, Fetch: r.share.Pull, MakeRoom: r.disk.Fetch}, Network: r.networks,
				NodeID: nodeID, Describe: describeHost, Starts: r.starts, Registries: r.images.Trust, Provided: r.link.Provided,
				Volumes: r.csiMounts, LocalVolumes: volume.Keeper{Store: r.volumes}, Gateway: r.gateway, Health: r.health, Log: log.With("component", "agent"),
				PortOwner: r.networks.PortOwner, Sealed: r.sealed, Retain: r.layerDB.Retain, Leases: r.data.Leases,
			})
			r.agent.Store(a)
			return a
		},
		Describe: func() api.NodeDescription {
			d := describeHost()
			d.CSIInfo, d.Engine.Plugins = r.csi.Nodes(), append(d.Engine.Plugins, r.unusablePlugins()...)
			return describe(d, r.networks.Underlay(), r.health.Details(health.PortTaken))
		},
		Redescribe:  r.redescribe,
		Underlay:    r.networks.OpenUnderlay,
		DataPath:    r.networks.DataPath,
		HostSubnets: r.networks.HostSubnets,
		PublicAddrs: r.networks.PublicAddrs,
		Disk:        r.disk.State,
		Rebooter:    newRebooter(r.uptime.Start()),
		Streams: map[string]dispatch.StreamHandler{
			nodeapi.KindImages:      r.share.Answer,
			nodeapi.KindDisk:        serveDisk(c.DataRoot, r.stores),
			nodeapi.KindFigures:     swarmapi.ServeFigures(r.usage.Week),
			nodeapi.KindRequests:    swarmapi.ServeRequests(r.requests),
			nodeapi.KindConnections: swarmapi.ServeConnections(r.networks.Connections),
			nodeapi.KindListeners:   swarmapi.ServeListeners(r.engine),
			nodeapi.KindDatabases:   swarmapi.ServeDatabases(r.layerDB.Refresh, r.data.Refresh),
			nodeapi.KindSiteCheck:   r.gateway.ServeSiteCheck,
			nodeapi.KindMaintenance: r.gateway.ServeMaintenance,
			nodeapi.KindPlugins:     r.servePlugins,
			doctor.KindProbe:        doctor.ServeProbe(r.networks.Probe),
			servicelogs.Kind:        servicelogs.Serve(r.engine, r.stores.Logs),
			servicelogs.KindKept:    servicelogs.ServeKept(r.stores.Logs),
			servicelogs.KindTrace:   servicelogs.ServeTrace(func(task string) []skepapi.Step { return r.agent.Load().Steps(task) }),
		},
		Accept:         map[string]func(net.Conn){swarmapi.Kind: managers.Add, datacall.Kind: r.data.Accept},
		AcceptPeer:     r.peers.Accept,
		Restic:         r.data.Restic,
		Connected:      r.data.Connected,
		Plugins:        r.host.Plugins,
		WantPlugins:    r.swarmPlugins.Want,
		Volumes:        r.csi,
		Registry:       remoteDigest(r.images),
		SealedRegistry: sealedDigest(r.share),
		Tail:           func(ctx context.Context, task string) string { return swarmapi.Tail(ctx, r.link.node.Load(), task) },
		Lines: func(ctx context.Context, task string, n int, since time.Time) []string {
			return swarmapi.Lines(ctx, r.link.node.Load(), task, n, since)
		},
		Requests: func(ctx context.Context, q nodeapi.RequestQuery) skepapi.Requests {
			return swarmapi.Requests(ctx, r.link.node.Load(), q)
		},
		Permit:           r.permitter.Permit,
		CopyFiles:        r.share.CopyFiles,
		RunJob:           stackJobs{r, c.ExecRoot}.run,
		CheckTask:        agent.CheckTask,
		DefaultAdvertise: c.DefaultAdvertiseAddr,
		Health:           r.health,
		Measured:         r.measured,
		Usage:            r.usage,
		Traffic:          r.traffic,
		Log:              log.With("component", "swarm"),
	})
	r.link.node.Store(node)
	return node
}

// remoteDigest returns the follow.Registry of an image store.
func remoteDigest(images *image.Store) follow.Registry {
	return func(ctx context.Context, ref, header string) (string, error) {
		auth, err := decodeAuth(header)
		if err != nil {
			return "", err
		}
		digest, err := images.RemoteDigest(ctx, ref, auth)
		return digest.String(), err
	}
}

// sealedDigest returns the seal.Registry of a node.
func sealedDigest(images *share.Service) seal.Registry {
	return func(ctx context.Context, rights nodeapi.ImageRights, ref, header string) (string, error) {
		auth, err := decodeAuth(header)
		if err != nil {
			return "", err
		}
		return images.SealedDigest(ctx, rights, ref, auth)
	}
}

// decodeAuth returns the credentials in the API's header, or nil if it is empty.
func decodeAuth(header string) (*registry.AuthConfig, error) {
	if header == "" {
		return nil, nil
	}
	return authconfig.Decode(header)
}

// describe adds engine labels to a node's description, for two things: how the swarm's underlay is implemented, and the
// published ports that the node cannot serve.
func describe(d api.NodeDescription, underlay string, takenPorts map[string]string) api.NodeDescription {
	if underlay == "" && len(takenPorts) == 0 {
		return d
	}
	all := maps.Clone(d.Engine.Labels)
	if all == nil {
		all = map[string]string{}
	}
	if underlay != "" {
		all[labels.Underlay] = underlay
	}
	for i, port := range slices.Sorted(maps.Keys(takenPorts)) {
		if i == cluster.MaxTaken {
			break
		}
		all[cluster.LabelTaken(port)] = takenPorts[port]
	}
	d.Engine.Labels = all
	return d
}

// link connects the network component to the swarm. The network component is created first, because
// running containers need their networks at once. The node is set later.
type link struct {
	node atomic.Pointer[membership.Node]
}

// DataAddr returns this node's address for overlay traffic, or zero outside of a swarm.
func (l *link) DataAddr() netip.Addr {
	if n := l.node.Load(); n != nil {
		return n.DataAddr()
	}
	return netip.Addr{}
}

// NodeID returns this node's id, or "" outside of a swarm.
func (l *link) NodeID() string {
	if n := l.node.Load(); n != nil {
		return n.NodeID()
	}
	return ""
}

// Attach implements network.Swarm.
func (l *link) Attach(ctx context.Context, netRef, containerID string, wanted netip.Addr, names []string) (network.Attachment, error) {
	n := l.node.Load()
	if n == nil {
		return network.Attachment{}, errs.NotFoundf("network %s not found", netRef)
	}
	at, err := n.Attach(ctx, dispatch.AttachRequest{Network: netRef, ContainerID: containerID, Addr: wanted, Names: names})
	return network.Attachment{TaskID: at.TaskID, NetworkID: at.NetworkID, Addr: at.Addr}, err
}

// Provided returns the content of a secret that a plugin stores.
func (l *link) Provided(ctx context.Context, task, secret string) (nodeapi.Provided, error) {
	n := l.node.Load()
	if n == nil {
		return nodeapi.Provided{}, errs.Unavailablef("the swarm is not open yet")
	}
	return n.Provided(ctx, task, secret)
}

// Storage reads or writes the files and locks of the gateway.
func (l *link) Storage(ctx context.Context, req nodeapi.StorageRequest) ([]cluster.GatewayFile, error) {
	n := l.node.Load()
	if n == nil {
		return nil, errs.Unavailablef("the swarm is not open yet")
	}
	return n.Storage(ctx, req)
}

// DialDashboard connects to a manager on behalf of a client of the gateway.
func (l *link) DialDashboard(ctx context.Context, client netip.AddrPort) (net.Conn, error) {
	n := l.node.Load()
	if n == nil {
		return nil, errs.Unavailablef("the swarm is not open yet")
	}
	return swarmapi.DialDashboard(ctx, n, client)
}

// AskAboutImages sends a question about images to the leader.
func (l *link) AskAboutImages(ctx context.Context, q nodeapi.ImageQuery) (nodeapi.ImageAnswer, error) {
	n := l.node.Load()
	if n == nil {
		return nodeapi.ImageAnswer{}, errs.Unavailablef("the swarm is not open yet")
	}
	return n.AskAboutImages(ctx, q)
}

// DialPeer connects to a node that the leader has named. Since the leader has answered, l.node is not nil.
func (l *link) DialPeer(ctx context.Context, nodeID, addr string) (net.Conn, error) {
	return l.node.Load().DialPeer(ctx, nodeID, addr)
}

// Detach implements network.Swarm.
func (l *link) Detach(ctx context.Context, taskID string) error {
	n := l.node.Load()
	if n == nil {
		return errs.Unavailablef("the swarm is not open yet")
	}
	return n.Detach(ctx, taskID)
}

// serviceLabels returns the labels of the service of a task on this host, or nil.
func (r *components) serviceLabels(task string) map[string]string {
	if a := r.agent.Load(); a != nil {
		return a.ServiceLabels(task)
	}
	return nil
}
