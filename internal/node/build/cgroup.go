package build

import (
	"context"
	"slices"

	bknet "github.com/moby/buildkit/util/network"
	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// cgroupProvider gives the containers of RUN their own cgroup namespace, which BuildKit only does with cgroup v2.
// A network provider is the only part that BuildKit lets change a container's spec.
type cgroupProvider struct{ bknet.Provider }

func (p cgroupProvider) New(ctx context.Context, hostname string, opts bknet.NamespaceOptions) (bknet.Namespace, error) {
	ns, err := p.Provider.New(ctx, hostname, opts)
	if err != nil {
		return nil, err
	}
	return cgroupNamespace{ns}, nil
}

type cgroupNamespace struct{ bknet.Namespace }

// Set adds a cgroup namespace to a container's spec, and then lets the wrapped Namespace set the network namespace.
func (n cgroupNamespace) Set(s *specs.Spec) error {
	if own := (specs.LinuxNamespace{Type: specs.CgroupNamespace}); !slices.Contains(s.Linux.Namespaces, own) {
		s.Linux.Namespaces = append(s.Linux.Namespaces, own)
	}
	return n.Namespace.Set(s)
}
