package build

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/buildkit/executor"
	resourcestypes "github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/solver/pb"
	bknet "github.com/moby/buildkit/util/network"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/network"
)

// networkProviders returns the providers for the network modes of RUN.
func networkProviders(cfg Config) map[pb.NetMode]bknet.Provider {
	providers := map[pb.NetMode]bknet.Provider{
		pb.NetMode_UNSET: networkProvider{cfg}, pb.NetMode_HOST: bknet.NewHostProvider(), pb.NetMode_NONE: bknet.NewNoneProvider(),
	}
	if cfg.PrivateCgroups {
		for mode, p := range providers {
			providers[mode] = cgroupProvider{p}
		}
	}
	return providers
}

// networkSuffix ends the name of an extra host that stands for the network of a build. BuildKit knows no named
// networks, but passes the extra hosts of a build to each of its steps.
const networkSuffix = ".network.invalid"

// networkHost returns the extra host for a network. The name is encoded because BuildKit changes it to lower case.
func networkHost(name string) string {
	return hex.EncodeToString([]byte(name)) + networkSuffix + ":0.0.0.0"
}

// networkKey is the key of the context value that names a step's network.
type networkKey struct{}

// withNetwork moves the network of a step from its extra hosts to its context.
func withNetwork(ctx context.Context, hosts []executor.HostIP) (_ context.Context, others []executor.HostIP) {
	for _, h := range hosts {
		encoded, ok := strings.CutSuffix(h.Host, networkSuffix)
		if name, err := hex.DecodeString(encoded); ok && err == nil {
			ctx = context.WithValue(ctx, networkKey{}, string(name))
		} else {
			others = append(others, h)
		}
	}
	return ctx, others
}

// networkProvider connects the containers of RUN to one of this host's networks, like other containers.
type networkProvider struct{ cfg Config }

func (networkProvider) Close() error { return nil }

func (o networkProvider) New(ctx context.Context, hostname string, opts bknet.NamespaceOptions) (bknet.Namespace, error) {
	name, _ := ctx.Value(networkKey{}).(string)
	if name = cmp.Or(name, o.cfg.Network); name == "none" {
		return bknet.NewNoneProvider().New(ctx, hostname, opts)
	}
	id := ident.New()
	p := &netNamespace{id: id, dir: filepath.Join(o.cfg.Root, networksDir, id), networks: o.cfg.Networks}
	p.seal, _ = ctx.Value(sealKey{}).(string)
	if err := os.MkdirAll(p.dir, 0o711); err != nil {
		return nil, err
	}
	box, err := o.cfg.Networks.Join(ctx, network.SandboxRequest{
		ContainerID: id, ContainerName: "build-" + id[:12], Hostname: hostname, Dir: p.dir, Plain: true, Guarded: true, Seal: p.seal,
		Endpoints: []network.EndpointRequest{{Network: name}},
	})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(p.dir))
	}
	p.path = box.NetNS
	return p, nil
}

// netNamespace is one container's network namespace.
type netNamespace struct {
	id, dir, path string
	seal          string // the step's sealed stack, or ""
	networks      Networks
}

// Set puts the namespace and its network's resolv.conf into a container's spec.
func (p *netNamespace) Set(s *specs.Spec) error {
	if p.seal != "" {
		dropNetRaw(s.Process.Capabilities)
	}
	for i := range s.Linux.Namespaces {
		if s.Linux.Namespaces[i].Type == specs.NetworkNamespace {
			s.Linux.Namespaces[i].Path = p.path
		}
	}
	resolver := filepath.Join(p.dir, "resolv.conf")
	if _, err := os.Stat(resolver); err != nil {
		return err
	}
	for i := range s.Mounts {
		if s.Mounts[i].Destination == "/etc/resolv.conf" {
			s.Mounts[i].Source = resolver
		}
	}
	return nil
}

// Close disconnects the container from its network. It is idempotent.
func (p *netNamespace) Close() error {
	return errors.Join(p.networks.Leave(context.Background(), p.id), os.RemoveAll(p.dir))
}

// Sample returns nil: the traffic of builds is not measured.
func (*netNamespace) Sample() (*resourcestypes.NetworkSample, error) { return nil, nil }
