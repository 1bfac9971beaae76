package hosts

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"time"

	"github.com/moby/moby/client"
)

// Login is a host on which another package runs a script of its own, as root.
type Login struct{ host *host }

// Open logs in to [ssh://][USER@]HOST[:PORT].
func Open(ctx context.Context, address string) (*Login, error) {
	h, err := parseHost(address)
	if err != nil {
		return nil, err
	}
	if err = h.login(ctx); err == nil {
		err = h.inspect(ctx)
	}
	if err != nil {
		h.close()
		return nil, err
	}
	return &Login{h}, nil
}

// Close closes the connections to the daemon.
func (l *Login) Close() { l.host.close() }

// URL returns the address of the login.
func (l *Login) URL() url.URL { return *l.host.url }

// Address returns the value for the label skep.ssh.
func (l *Login) Address() string { return l.host.address }

// Endpoint returns the address for a context.
func (l *Login) Endpoint() string { return l.host.endpoint() }

// Subnets returns the routes, addresses and name servers of the host.
func (l *Login) Subnets() []netip.Prefix { return l.host.subnets() }

// Skep returns a client of skep's daemon, which need not be installed yet.
func (l *Login) Skep() *client.Client { return l.host.api }

// Version returns the version of skep's daemon, or "" if that does not answer or is half installed.
func (l *Login) Version() string {
	if l.host.interrupted {
		return ""
	}
	return l.host.build.Version
}

// Free returns the free bytes in /var/lib.
func (l *Login) Free() int64 { return l.host.free }

// CheckInstallable returns an error if skep cannot be installed.
func (l *Login) CheckInstallable() error { return l.host.checkInstallable() }

// Run runs a script, and returns the lines NAME=VALUE that it prints. stdin may be nil.
func (l *Login) Run(ctx context.Context, within time.Duration, stdin io.Reader, script string, args ...string) (map[string][]string, error) {
	return l.host.run(ctx, within, stdin, script, args...)
}

// Dial starts a script, and returns its standard input and output.
func (l *Login) Dial(_ context.Context, script string, args ...string) (net.Conn, error) {
	return l.host.root.Dial(script, args...)
}

// OpenPorts opens the swarm's ports for peers in ufw or firewalld. dataPort is the port of VXLAN, or 0 for the default.
func (l *Login) OpenPorts(ctx context.Context, dataPort uint32, peers []netip.Addr) error {
	_, err := l.host.changeFirewall(ctx, "open", dataPort, false, peers)
	return err
}

// AdmitUser adds the user of a login to the group of the daemon's socket, which a context needs.
func AdmitUser(ctx context.Context, l *Login) error {
	if !l.host.sudo || l.host.inGroup {
		return nil
	}
	return l.host.admitUser(ctx)
}

// BackUp runs `skep backup run` with the host's own skep, which works with its daemon in every release.
func BackUp(ctx context.Context, l *Login) error {
	_, err := l.host.run(ctx, backupTime, nil, remoteScript, "back_up")
	return err
}

// Check returns an error unless there is something to install for all hosts.
func (p Packages) Check(ctx context.Context, on []*Login) error {
	return p.forEach(ctx, on, func(*release, *member) error { return nil })
}

// Install is Check, and then installs skep on all hosts at the same time.
func (p Packages) Install(ctx context.Context, on []*Login) error {
	return p.forEach(ctx, on, func(r *release, m *member) error { return r.install(ctx, m.host, m.install) })
}

func (p Packages) forEach(ctx context.Context, on []*Login, do func(*release, *member) error) error {
	if len(on) == 0 {
		return nil
	}
	r, err := p.open(ctx)
	if err != nil {
		return err
	}
	defer r.close()
	var members []*member
	for _, l := range on {
		m := &member{host: l.host}
		if m.install, err = r.choose(ctx, &m.facts); err != nil {
			return fmt.Errorf("%s: %w", m, err)
		}
		members = append(members, m)
	}
	return each(ctx, members, func(m *member) error { return do(r, m) })
}
