// Package csi finds a host's CSI plugins by their sockets and calls them for cluster volumes: managers
// create, delete, publish and unpublish volumes, and nodes mount them for tasks. It bounds the duration of
// calls and the size of responses. It has no policy and starts no plugins. offers reports the plugins to the
// managers, agent mounts volumes, and membership passes the controller calls to the managers.
package csi

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/disk/socketfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Dir is where plugins put their sockets: NAME.sock, or csi.sock in a directory NAME.
const Dir = "/run/docker/csi"

const (
	maxPlugins       = 256
	maxResponse      = 1 << 20          // bytes of a response
	maxContext       = 64 << 10         // bytes of the context that is stored for a plugin
	maxError         = 1 << 10          // bytes of an error message, or of a node's id and topology
	queryTimeout     = 5 * time.Second  // for NodeGetInfo
	operationTimeout = 2 * time.Minute  // for operations on a volume
	nodeInfoTTL      = 10 * time.Second // how long the result of NodeGetInfo is cached
)

// Plugins has the CSI plugins of one host. It reads the directory for each request, because plugins come and
// go without notice.
type Plugins struct {
	// Managed has the plugins that the daemon runs. It is set before use, and may be nil.
	Managed *pluginclient.Registry

	dir   string
	mu    sync.Mutex
	known map[string]*plugin // by name
}

// plugin is the cached state of one plugin.
type plugin struct {
	info       os.FileInfo // of its socket
	refreshed  time.Time
	refreshing bool
	node       *swarm.NodeCSIInfo // nil if the plugin does not respond or has no node service
}

// New returns the plugins whose sockets are in dir. It does not contact them yet.
func New(dir string) *Plugins { return &Plugins{dir: dir, known: map[string]*plugin{}} }

// socket is the address of a plugin.
type socket struct {
	path    string
	managed bool // the plugin's container can change the directory, so links are not followed
}

func (s socket) stat() (os.FileInfo, error) {
	if s.managed {
		return os.Lstat(s.path)
	}
	return os.Stat(s.path)
}

func (s socket) dial(ctx context.Context, _ string) (net.Conn, error) {
	if s.managed {
		return socketfile.Dial(ctx, s.path)
	}
	return new(net.Dialer).DialContext(ctx, "unix", s.path)
}

// find returns the sockets of the plugins on the host by their names.
func (p *Plugins) find() map[string]socket {
	found := map[string]socket{}
	entries, _ := os.ReadDir(p.dir) // most hosts have none
	for _, e := range entries[:min(len(entries), maxPlugins)] {
		name, path := e.Name(), filepath.Join(p.dir, e.Name())
		if e.IsDir() {
			path = filepath.Join(path, "csi.sock")
		} else if name = strings.TrimSuffix(name, ".sock"); name == e.Name() {
			continue
		}
		if info, err := os.Stat(path); err == nil && info.Mode().Type() == os.ModeSocket {
			found[name] = socket{path: path}
		}
	}
	return found
}

// Nodes returns each plugin's id, topology and volume limit for this node. It does not block: stale entries
// are refreshed in the background, for a later call.
func (p *Plugins) Nodes() (all []swarm.NodeCSIInfo) {
	if p == nil {
		return nil
	}
	found := p.find()
	for _, m := range p.Managed.Running(pluginclient.CSI) {
		delete(found, pluginclient.ShortName(m.Name)) // a managed plugin replaces a socket of the same name
		found[m.Name] = socket{m.Socket, true}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.known, func(name string, _ *plugin) bool { return found[name].path == "" })
	for _, name := range slices.Sorted(maps.Keys(found)) {
		info, err := found[name].stat()
		if err != nil {
			continue // it was removed meanwhile
		}
		cached := p.known[name]
		if cached == nil || !os.SameFile(cached.info, info) {
			cached = &plugin{info: info}
			p.known[name] = cached
		}
		if !cached.refreshing && time.Since(cached.refreshed) > nodeInfoTTL {
			cached.refreshing = true
			go p.refreshNodeInfo(cached, name, found[name])
		}
		if cached.node != nil {
			all = append(all, *cached.node)
		}
	}
	return all
}

// refreshNodeInfo calls NodeGetInfo and caches the result.
func (p *Plugins) refreshNodeInfo(cached *plugin, name string, sock socket) {
	var node *swarm.NodeCSIInfo
	err := call(context.Background(), sock, queryTimeout, func(ctx context.Context, c *grpc.ClientConn) error {
		resp, err := csi.NewNodeClient(c).NodeGetInfo(ctx, &csi.NodeGetInfoRequest{})
		if err != nil {
			return err
		}
		node = &swarm.NodeCSIInfo{PluginName: name, NodeID: resp.GetNodeId(), MaxVolumesPerNode: resp.GetMaxVolumesPerNode()}
		if topology := resp.GetAccessibleTopology(); topology != nil {
			node.AccessibleTopology = &swarm.Topology{Segments: topology.GetSegments()}
		}
		return nil
	})
	if err != nil || totalSize(node.NodeID, segmentsOf(node)) > maxError { // maxError also limits the id and topology
		node = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	cached.node, cached.refreshing, cached.refreshed = node, false, time.Now()
}

func segmentsOf(n *swarm.NodeCSIInfo) map[string]string {
	if n.AccessibleTopology == nil {
		return nil
	}
	return n.AccessibleTopology.Segments
}

// totalSize returns the number of bytes in id and in the keys and values of the maps.
func totalSize(id string, stringMaps ...map[string]string) int {
	n := len(id)
	for _, m := range stringMaps {
		for k, v := range m {
			n += len(k) + len(v)
		}
	}
	return n
}

// invoke calls do with a connection to the named plugin. If the plugin rejects the request, the error is
// errdefs.ErrInvalidArgument with its message. If it is unreachable or busy with the volume, the error is
// errdefs.ErrUnavailable.
func (p *Plugins) invoke(ctx context.Context, name string, timeout time.Duration, do func(context.Context, *grpc.ClientConn) error) error {
	managed, err := p.Managed.Managed(ctx, name, pluginclient.CSI)
	sock := p.find()[pluginclient.ShortName(name)]
	switch {
	case err != nil:
		return err
	case managed != nil:
		sock = socket{managed.Socket, true}
	case sock.path == "":
		return errs.Unavailablef("CSI plugin %q: there is no socket of it in %s, and it is not installed", name, p.dir)
	}
	err = call(ctx, sock, timeout, do)
	if err == nil {
		return nil
	}
	st, isStatus := status.FromError(err)
	text := sanitize.Summary(st.Message(), maxError)
	switch {
	case !isStatus:
		return fmt.Errorf("CSI plugin %q: %w", name, err)
	case slices.Contains([]codes.Code{codes.DeadlineExceeded, codes.Canceled, codes.Aborted}, st.Code()):
		return pendingError{errs.Unavailablef("CSI plugin %q: %s", name, text)}
	case st.Code() == codes.Unavailable:
		return errs.Unavailablef("CSI plugin %q: %s", name, text)
	}
	return errs.Invalidf("CSI plugin %q: %s", name, text)
}

// pendingError is the error of a call that the plugin may still be executing.
type pendingError struct{ error }

func (e pendingError) Unwrap() error { return e.error }

// call opens a connection for a single operation, because the plugin may be restarted between two.
func call(ctx context.Context, sock socket, timeout time.Duration, do func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := grpc.NewClient("passthrough:///csi", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponse)),
		grpc.WithContextDialer(sock.dial))
	if err != nil {
		return err
	}
	defer conn.Close()
	return do(ctx, conn)
}

// ignoreNotFound returns nil if err says that the plugin does not find the volume. That is safe when
// unmounting, because the host itself can tell whether something is still mounted.
func ignoreNotFound(err error) error {
	if status.Code(err) == codes.NotFound {
		return nil
	}
	return err
}
