package hosts

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/version"
)

const (
	minFree    = 1 << 30 // bytes for an installation
	apiTime    = 30 * time.Second
	daemonTime = 5 * time.Minute // for a daemon to start, and for its node to be ready
	pollEvery  = 250 * time.Millisecond
)

// facts describe a host before anything is changed.
type facts struct {
	system, arch, kernel, hostname string
	free, memory, swap             int64 // in bytes; memory is zero if it is not known
	systemd                        bool
	packager                       string         // "deb", "rpm" or ""
	installed                      string         // the kind of package that skep has come from, or ""
	programSum                     string         // of the skepd that an archive has installed
	interrupted                    bool           // an installation has not ended
	swarmState, dockerSwarm        bool           // the disk has a membership in a swarm of skep, or of Docker
	nodeID                         string         // in the certificate on the disk, which a locked or stopped daemon also has
	docker                         string         // "skep" or "other" if the host has a command docker
	inGroup                        bool           // the user may use the daemon's socket
	firewall                       string         // "ufw", "firewalld" or ""
	blocking                       string         // without these, the last rule of iptables that drops incoming packets
	dropsIPv6                      bool           // ufw is set up without IPv6
	dropsOutgoing                  bool           // by the default policy of ufw
	routes                         []netip.Prefix // of IPv4, except to containers
	resolvers                      []netip.Addr
	addresses                      []address
	noIPv4Route                    bool // it has no default route for IPv4

	build     version.Build // of the daemon; zero if it does not answer
	daemonErr error         // why an installed daemon does not answer
	swarm     swarm.Info    // of the daemon
}

// address is an address of a host.
type address struct {
	netip.Addr
	link      string
	isDefault bool // the link has a default route
}

// parseFacts reads the output of the step "facts" of remote.sh.
func parseFacts(v values) facts {
	f := facts{
		system: v.first("system"), arch: v.first("machine"), kernel: v.first("kernel"), hostname: v.first("hostname"),
		systemd: v["systemd"] != nil, packager: v.first("packager"), installed: v.first("installed"),
		interrupted: v["interrupted"] != nil, swarmState: v["swarm"] != nil, dockerSwarm: v["docker-swarm"] != nil,
		docker: v.first("docker"), inGroup: v["in-group"] != nil, firewall: v.first("firewall"),
		programSum: v.first("sum"), blocking: v.first("blocking"), dropsIPv6: v["drops-ipv6"] != nil,
		dropsOutgoing: v["drops-outgoing"] != nil, noIPv4Route: v["no-ipv4-route"] != nil,
	}
	if name, known := map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[f.arch]; known {
		f.arch = name
	}
	der, _ := base64.StdEncoding.DecodeString(v.first("swarm"))
	if certificate, err := x509.ParseCertificate(der); err == nil {
		f.nodeID = certificate.Subject.CommonName
	}
	for key, size := range map[string]*int64{"free": &f.free, "memory": &f.memory, "swap": &f.swap} {
		kilobytes, _ := strconv.ParseInt(v.first(key), 10, 50) // 50 bits, so that the shift cannot overflow
		*size = kilobytes << 10
	}
	for _, line := range v["address"] {
		link, prefix, _ := strings.Cut(line, " ")
		text, _, _ := strings.Cut(prefix, "/")
		if a, err := netip.ParseAddr(text); err == nil {
			f.addresses = append(f.addresses, address{a, link, slices.Contains(v["default"], link)})
		}
	}
	for _, line := range v["route"] {
		link, text, _ := strings.Cut(line, " ")
		if !strings.Contains(text, "/") {
			text += "/32"
		}
		if p, err := netip.ParsePrefix(text); err == nil && !hasAnyPrefix(link, ownLinks) {
			f.routes = append(f.routes, p)
		}
	}
	for _, text := range v["resolver"] {
		if a, err := netip.ParseAddr(text); err == nil && !a.IsLoopback() {
			f.resolvers = append(f.resolvers, a)
		}
	}
	return f
}

// vitalAddresses returns the host's own addresses and those of its name servers.
func (f *facts) vitalAddresses() []netip.Addr {
	all := slices.Clone(f.resolvers)
	for _, a := range f.addresses {
		if !hasAnyPrefix(a.link, ownLinks) {
			all = append(all, a.Addr)
		}
	}
	return all
}

// subnets returns the ranges of IPv4 that the host uses, and that the swarm must leave alone.
func (f *facts) subnets() []netip.Prefix {
	all := slices.Clone(f.routes)
	for _, a := range f.vitalAddresses() {
		if a.Is4() {
			all = append(all, netip.PrefixFrom(a, 32))
		}
	}
	return cluster.CleanHostSubnets(all)
}

// inspect reads the facts of the host.
func (h *host) inspect(ctx context.Context) error {
	v, err := h.step(ctx, "facts", h.user)
	if err != nil {
		return err
	}
	if h.facts = parseFacts(v); v["program"] != nil {
		h.daemonErr = h.askDaemon(ctx)
	}
	return context.Cause(ctx)
}

// askDaemon updates h.build and h.swarm.
func (h *host) askDaemon(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, apiTime)
	defer cancel()
	r, err := h.api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return err
	}
	server, err := h.api.ServerVersion(ctx, client.ServerVersionOptions{})
	if err != nil || len(server.Components) == 0 {
		return cmp.Or(err, errors.New("the daemon does not say its version"))
	}
	engine := server.Components[0].Details
	h.build = version.Build{Version: sanitize.Strip(server.Version), Commit: sanitize.Strip(engine["GitCommit"]), Time: engine["BuildTime"]}
	h.swarm = r.Info.Swarm
	return nil
}

// checkInstallable returns an error if skep cannot be installed.
func (f *facts) checkInstallable() error {
	var major, minor int
	_, _ = fmt.Sscanf(f.kernel, "%d.%d", &major, &minor)
	switch {
	case f.system != "Linux" || major < 5 || major == 5 && minor < 4:
		return fmt.Errorf("it runs %s %s, and skep needs Linux 5.4 or newer", f.system, f.kernel)
	case f.arch != "amd64" && f.arch != "arm64":
		return fmt.Errorf("its processor is %s, and skep needs amd64 or arm64", f.arch)
	case !f.systemd:
		return errors.New("it does not run systemd: install skep in /usr/local/bin and start its daemon yourself, and then run this again")
	case f.free < minFree:
		return fmt.Errorf("/var/lib has %s free, and an installation needs %s", units.BytesSize(float64(f.free)), units.BytesSize(minFree))
	}
	return nil
}

// The sizes below which a server gets a note. They are a little below the round figures, of which the kernel and the system
// take a part.
const (
	smallMemory = 850 << 20
	buildMemory = 3500 << 20 // without swap
	smallDisk   = 5 << 30
)

// sizeNotes says what the host lacks for an application with a database and its builds. Each note continues a sentence
// that begins with the name of the host.
func (f *facts) sizeNotes() (notes []string) {
	memory := units.BytesSize(float64(f.memory))
	if f.memory > 0 && f.memory < smallMemory {
		notes = append(notes, "has only "+memory+" of memory. An application with its database usually needs 1 GB.")
	}
	if f.memory > 0 && f.memory < buildMemory && f.swap == 0 {
		notes = append(notes, "has "+memory+" of memory and no swap, so large builds will fail. To add swap, run there as root:\n"+
			"  fallocate -l 2G /swap && chmod 600 /swap && mkswap /swap && swapon /swap && echo '/swap none swap sw 0 0' >>/etc/fstab")
	}
	if f.free < smallDisk {
		notes = append(notes, "has only "+units.BytesSize(float64(f.free))+" free in /var/lib. Images, builds and backups usually need 5 GB.")
	}
	return notes
}

// Await calls check until it returns nil, and limits the time of each call. After the timeout it returns the last error.
func Await(ctx context.Context, timeout time.Duration, check func(context.Context) error) error {
	for deadline := time.Now().Add(timeout); ; {
		attempt, cancel := context.WithTimeout(ctx, apiTime)
		err := check(attempt)
		if cancel(); err == nil || time.Now().After(deadline) {
			return err
		}
		if err := poll.Sleep(ctx, pollEvery); err != nil {
			return err
		}
	}
}
