package namespace

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// Pool creates network namespaces in advance. Creating one takes milliseconds and the kernel's network lock,
// for which the start of a container should not wait.
type Pool struct {
	dir       string
	size      int           // how many namespaces Run keeps ready
	wake      chan struct{} // capacity 1
	leftovers []string      // files of an earlier process

	users hostinfo.Users // owners of the namespaces

	mu    sync.Mutex
	ready []string
}

// NewPool returns a pool that binds its namespaces to files in dir. While Run runs, it keeps the given number
// of them ready. users own them.
func NewPool(dir string, count int, users hostinfo.Users) *Pool {
	p := &Pool{dir: dir, size: count, users: users, wake: make(chan struct{}, 1)}
	files, _ := os.ReadDir(dir) // none yet, at the first start
	for _, f := range files {
		p.leftovers = append(p.leftovers, filepath.Join(dir, f.Name()))
	}
	return p
}

// Take returns the path of a new namespace, which the caller has to remove.
func (p *Pool) Take() (string, error) {
	p.mu.Lock()
	var path string
	if n := len(p.ready); n > 0 {
		path, p.ready = p.ready[n-1], p.ready[:n-1]
	}
	p.mu.Unlock()
	select {
	case p.wake <- struct{}{}:
	default:
	}
	if path != "" {
		return path, nil
	}
	return makeIn(p.dir, p.users)
}

// Run keeps the pool filled until ctx ends, then empties it.
func (p *Pool) Run(ctx context.Context) error {
	for {
		for ctx.Err() == nil && p.needsMore() {
			path, err := makeIn(p.dir, p.users)
			if err != nil {
				return fmt.Errorf("network namespace: %w", err)
			}
			p.mu.Lock()
			p.ready = append(p.ready, path)
			p.mu.Unlock()
		}
		select {
		case <-p.wake:
		case <-ctx.Done():
			return p.drain()
		}
	}
}

func (p *Pool) needsMore() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.ready) < p.size
}

func (p *Pool) drain() error {
	p.mu.Lock()
	ready := p.ready
	p.ready = nil
	p.mu.Unlock()
	var errs []error
	for _, path := range ready {
		errs = append(errs, Remove(path))
	}
	return errors.Join(errs...)
}

// Sweep removes the namespaces of an earlier process except for those to keep. It is idempotent.
func (p *Pool) Sweep(keep map[string]bool) error {
	var errs []error
	for _, path := range p.leftovers {
		if !keep[path] {
			errs = append(errs, Remove(path))
		}
	}
	return errors.Join(errs...)
}

// Make creates a network namespace with the loopback interface up, and returns the file to which it is bound.
func Make(dir string) (string, error) { return makeIn(dir, hostinfo.Users{}) }

func makeIn(dir string, users hostinfo.Users) (string, error) {
	var id [6]byte
	rand.Read(id[:])
	path := filepath.Join(dir, hex.EncodeToString(id[:]))
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL, 0o444)
	if err != nil {
		return "", err
	}
	f.Close()
	bind := bindNew
	if users.Remapped() {
		bind = func(path string) error { return bindNewOf(users, path) }
	}
	if err := bind(path); err != nil {
		return "", errors.Join(err, Remove(path))
	}
	return path, nil
}

// bindNew creates and configures a namespace and binds it to path.
func bindNew(path string) error {
	return visit(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() error {
		return errors.Join(unix.Mount(ofThread, path, "bind", unix.MS_BIND, ""), configure())
	})
}

// bindNewOf is bindNew for containers with a user namespace. A user namespace with the same ids owns the
// network namespace, so that root in the container has its capabilities there.
func bindNewOf(users hostinfo.Users, path string) error {
	runtime.LockOSThread() // a ptrace tracer is a thread, not a process
	defer runtime.UnlockOSThread()
	p, err := users.Start(unix.CLONE_NEWNET)
	if err != nil {
		return err
	}
	err = unix.Mount(fmt.Sprintf("/proc/%d/ns/net", p.Pid), path, "bind", unix.MS_BIND, "")
	_ = p.Kill()
	_, waitErr := p.Wait()
	if err := errors.Join(err, waitErr); err != nil {
		return err
	}
	return DoAt(path, func(netns.NsHandle) error { return configure() })
}

// settings are the sysctls of new namespaces. Bridged frames must not pass the IP hooks. Reverse path
// filtering is off, because replies of the routing mesh leave by another interface than the requests
// arrived. Interfaces announce their addresses when they come up. IPv6 is only enabled on the loopback
// interface.
var settings = map[string]string{
	"net/ipv4/ip_forward":                    "1",
	"net/ipv4/conf/all/rp_filter":            "0",
	"net/ipv4/conf/default/rp_filter":        "0",
	"net/ipv4/conf/default/arp_notify":       "1",
	"net/ipv6/conf/default/disable_ipv6":     "1",
	"net/bridge/bridge-nf-call-iptables":     "0",
	"net/bridge/bridge-nf-call-ip6tables":    "0",
	"net/bridge/bridge-nf-call-arptables":    "0",
	"net/ipv4/ip_unprivileged_port_start":    "0",
	"net/ipv4/ping_group_range":              "0 2147483647",
	"net/ipv4/conf/default/route_localnet":   "0",
	"net/ipv4/conf/default/accept_redirects": "0",
}

// configure configures the namespace of the calling thread.
func configure() error {
	for key, value := range settings {
		if _, err := Set(key, value); err != nil {
			return err
		}
	}
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer h.Close()
	lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}} // always has index 1
	return h.LinkSetUp(lo)
}

// Remove removes the file of a namespace. The namespace ends with its last process. Remove is idempotent.
func Remove(path string) error {
	// Detached, because another process may have the file open.
	if err := unix.Unmount(path, unix.MNT_DETACH); err != nil && err != unix.EINVAL && err != unix.ENOENT {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
