package network

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/node/network/dns"
)

// resolvConfInterval is how often the host's resolv.conf is read for containers that query its servers
// directly. The resolver reads it with each query.
const resolvConfInterval = 5 * time.Second

// nameServers returns the servers that the host and its containers query, including those behind a local stub.
func (c *Config) nameServers() []netip.Addr {
	servers := slices.Concat(c.ForwardDNS, dns.ReadResolvConf(c.ResolvConf).Servers)
	for _, path := range []string{"/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"} {
		servers = append(servers, dns.ReadResolvConf(path).Servers...)
	}
	return servers
}

// followHost copies changes of the host's DNS servers and search domains to running containers until
// ctx ends.
func (f *files) followHost(ctx context.Context) error {
	previous := dns.ReadResolvConf(f.cfg.ResolvConf)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(resolvConfInterval):
		}
		current := dns.ReadResolvConf(f.cfg.ResolvConf)
		if len(current.Servers) == 0 || bytes.Equal(current.Text(), previous.Text()) {
			continue // the file is unchanged, or has no servers because another program may be writing it
		}
		for _, s := range f.store.all() {
			if err := f.changeResolvConf(s, previous, current); err != nil {
				f.log.Warn("DNS servers of a container not updated", "container", s.Name, "err", err)
			}
		}
		previous = current
	}
}

// changeResolvConf updates a container's resolv.conf, unless something else than this daemon has
// changed it.
func (f *files) changeResolvConf(s *sandbox, previous, current dns.ResolvConf) error {
	// Skip a sandbox without files. Also skip it if a new server is on the host's loopback interface, which a container
	// reaches only through the resolver or from the host's network namespace.
	if s.Dir == "" || !s.Resolver && !s.onHost() && slices.ContainsFunc(current.Servers, netip.Addr.IsLoopback) {
		return nil
	}
	path := filepath.Join(s.Dir, "resolv.conf")
	have, err := faultfs.ReadAtMost(path, maxFile)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.EFBIG) {
		return nil // the container has ended, or has written the file itself
	}
	if want := f.resolvConf(s, current); err == nil && bytes.Equal(have, f.resolvConf(s, previous)) && !bytes.Equal(have, want) {
		err = os.WriteFile(path, want, 0o644)
	}
	return err
}
