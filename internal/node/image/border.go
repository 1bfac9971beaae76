package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// border limits the connections to registries that are made for a sealed stack.
type border struct {
	nodeapi.ImageRights
	asNode bool // the host's own credentials are presented
}

type borderKey struct{}

// ForSealed returns a context in which registries get none of the host's credentials, and are reached only at public
// addresses unless the stack lists them.
func ForSealed(ctx context.Context, r nodeapi.ImageRights) context.Context {
	return context.WithValue(ctx, borderKey{}, &border{ImageRights: r})
}

// ForSealedTask is like ForSealed, but keeps the host's credentials. It is for images that the leader has admitted.
func ForSealedTask(ctx context.Context, r nodeapi.ImageRights) context.Context {
	return context.WithValue(ctx, borderKey{}, &border{r, true})
}

// borderOf returns the border of a context, or nil.
func borderOf(ctx context.Context) *border {
	b, _ := ctx.Value(borderKey{}).(*border)
	return b
}

// public reports whether an address is in the internet, and is not a node's.
func (b *border) public(addr netip.Addr) bool {
	if addr = addr.Unmap().WithZone(""); !cluster.IsPublicAddr(addr) || slices.Contains(b.Nodes, addr) {
		return false
	}
	own, err := net.InterfaceAddrs()
	return err == nil && !slices.ContainsFunc(own, func(a net.Addr) bool {
		p, err := netip.ParsePrefix(a.String())
		return err == nil && p.Addr() == addr
	})
}

// lists reports whether the stack may reach a registry at any address. Without a port, it is that of HTTPS or HTTP.
func (b *border) lists(host string) bool {
	short := func(host string) string { return strings.TrimSuffix(strings.ToLower(host), ":443") }
	return slices.ContainsFunc(b.Registries, func(listed string) bool { return short(listed) == short(host) })
}

// guard returns the transport for a host of a registry. If open is set, the host itself may have any address.
func (b *border) guard(h *docker.RegistryHost, t *http.Transport, open bool) http.RoundTripper {
	if t = t.Clone(); !b.asNode {
		if c := t.TLSClientConfig; c != nil {
			c.Certificates, c.GetClientCertificate = nil, nil
		}
		h.Header = h.Header.Clone()
		h.Header.Del("Authorization")
	}
	g := guardedTransport{border: b, unchecked: t, checked: t.Clone()}
	if open {
		g.open = h.Host
	}
	g.checked.Proxy = nil
	// The address is checked after the name was resolved, so that it cannot change in between.
	g.checked.DialContext = func(ctx context.Context, network, host string) (net.Conn, error) {
		d := net.Dialer{Timeout: 30 * time.Second, Control: func(_, address string, _ syscall.RawConn) error {
			if to, err := netip.ParseAddrPort(address); err != nil || !b.public(to.Addr()) {
				return errNotPublic
			}
			return nil
		}}
		conn, err := d.DialContext(ctx, network, host)
		if errors.Is(err, errNotPublic) {
			err = b.refuse(host)
		}
		return conn, err
	}
	return g
}

var errNotPublic = errors.New("the address is not public")

func (b *border) refuse(host string) error {
	return errs.Deniedf("%.300s has a private address or is a node, which a sealed stack cannot reach. An admin can allow it: "+
		"skep stack seal %s --registry %.300[1]s", strings.TrimSuffix(host, ":443"), b.Stack)
}

// guardedTransport checks each request, also those for tokens and after redirects.
type guardedTransport struct {
	*border
	open               string // a host that may have any address, or ""
	unchecked, checked *http.Transport
}

// RoundTrip implements http.RoundTripper.
func (t guardedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.lists(req.URL.Host) || t.open != "" && req.URL.Host == t.open {
		return t.unchecked.RoundTrip(req)
	}
	if t.unchecked.Proxy == nil {
		return t.checked.RoundTrip(req)
	}
	if proxy, err := t.unchecked.Proxy(req); err != nil || proxy == nil {
		return t.checked.RoundTrip(req)
	}
	// The proxy resolves the name again, so only it can enforce the rule against a name server that lies.
	addrs, err := net.DefaultResolver.LookupNetIP(req.Context(), "ip", req.URL.Hostname())
	if err != nil {
		return nil, fmt.Errorf("%w. An admin can allow the name: skep stack seal %s --registry %.300s", err, t.Stack, req.URL.Host)
	}
	if slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !t.public(a) }) {
		return nil, t.refuse(req.URL.Host)
	}
	return t.unchecked.RoundTrip(req)
}

// registryOnly is a resolver that ignores the URLs in descriptors. containerd would fetch them without the registry's
// transport.
type registryOnly struct{ remotes.ResolverWithOptions }

// Fetcher implements remotes.Resolver.
func (r registryOnly) Fetcher(ctx context.Context, ref string) (remotes.Fetcher, error) {
	f, err := r.ResolverWithOptions.Fetcher(ctx, ref)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
		desc.URLs = nil
		return f.Fetch(ctx, desc)
	}), nil
}
