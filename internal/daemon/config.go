// Package daemon implements `skep daemon`: it reads the configuration, creates the daemon's
// components and runs them until one fails or the daemon is stopped. cmd/skep calls it.
package daemon

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/image"
)

// The default paths.
const (
	DefaultDataRoot   = "/var/lib/skep"
	DefaultExecRoot   = "/run/skep"
	DefaultConfigFile = "/etc/skep/daemon.json"
)

// AddressPool is a range from which networks get subnets with the prefix length Size.
type AddressPool struct {
	Base netip.Prefix
	Size int
}

// Config is the configuration of the daemon. Flags take precedence over the environment, and the
// environment over the file. Default returns dockerd's defaults.
type Config struct {
	Hosts []string // addresses of the API: unix://, tcp://, fd://
	Group string   // group of the Unix sockets
	// DockerSocket selects whether the daemon also serves Docker's socket: auto (if no other daemon
	// does), always or never.
	DockerSocket string
	DataRoot     string
	ExecRoot     string
	PidFile      string
	ConfigFile   string

	Debug     bool
	LogLevel  string
	LogFormat string

	AuthZ         []string // authorization plugins, in the order in which they are called
	Labels        []string // of the engine: node.platform and constraints engine.labels.*
	Insecure      []string
	Mirrors       []string
	AddressPools  []AddressPool
	BridgeIP      netip.Prefix // address and subnet of the default bridge
	Bridge        string       // "none" disables the default bridge
	FixedCIDR     netip.Prefix // range of container addresses in the default bridge
	DirectRouting bool         // published ports are also open at the containers' own addresses
	AcceptMark    string       // packets with this mark reach all container ports
	Gateway       netip.Addr   // default gateway of containers; if zero, the host
	Gateway6      netip.Addr
	IPv6          bool              // of the default bridge
	BridgeIP6     netip.Prefix      // IPv6 address and subnet of the default bridge
	FixedCIDR6    netip.Prefix      // range of container IPv6 addresses in the default bridge
	Forwarding    bool              // enable IP forwarding on the host
	ICC           bool              // containers in the default bridge reach each other
	Masquerade    bool              // use SNAT for packets that leave the host
	Rules         bool              // write firewall rules
	Rules6        bool              // write IPv6 firewall rules
	PublishIP     netip.Addr        // default address of published ports
	HostGateway   []netip.Addr      // addresses of the name host-gateway; if empty, the default bridge's
	NetworkOpts   map[string]string // default options of bridge networks
	MTU           int
	DNS           []netip.Addr
	DNSOptions    []string
	DNSSearch     []string

	TLS, TLSVerify         bool
	TLSCA, TLSCert, TLSKey string
	Containerd             string // socket of an existing containerd
	ContainerdNamespace    string
	CgroupParent           string
	LogDriver              string // default log driver
	LogOpts                map[string]string
	KeptLogs               int64 // bytes for the logs of former tasks; if negative, they depend on the disk
	ReclaimThreshold       int   // see reclaim.Config
	Ulimits                map[string]*units.Ulimit
	Init                   bool
	ShmSize                int64
	IPCMode, CgroupnsMode  string
	StopTimeout            int    // seconds; negative: no limit
	ShutdownTimeout        int    // seconds; see haltWithin
	SeccompProfile         string // a file; "builtin" or "unconfined"
	NoNewPrivileges        bool
	SELinux                bool
	UsernsRemap            string              // user whose subordinate ids containers get; see hostinfo.ParseUsers
	Runtimes               map[string]string   // paths by name
	RuntimeArgs            map[string][]string // arguments of runtimes in the file
	Runtime                string
	Downloads              int // layers that a pull fetches at the same time
	DefaultAdvertiseAddr   string
	Experimental           bool
	MetricsAddr            string // host:port of the metrics; "" disables them
	HTTPProxy, HTTPSProxy  string
	NoProxy                string
	CDIDirs                []string // directories of device descriptions
	Generic                []string // generic resources of this node; see hostinfo.ParseGeneric

	notices         []notice // settings without effect
	anyClient       bool     // --tlsverify=false is set
	localTLS        bool     // the API is also served at localTLSAddr
	unverifiedAddrs []string // addresses at which clients are not verified
}

// Default returns the default configuration.
func Default() Config {
	return Config{
		Group: "docker", DockerSocket: "auto", DataRoot: DefaultDataRoot, ExecRoot: DefaultExecRoot, ConfigFile: DefaultConfigFile,
		LogLevel: "info", LogFormat: "text", LogDriver: hostinfo.LogJSONFile, CDIDirs: hostinfo.CDIDirs(), ContainerdNamespace: "skep",
		Forwarding: true, ICC: true, Masquerade: true, Rules: true, Rules6: true, StopTimeout: 10, ShutdownTimeout: 75, SeccompProfile: "builtin", Runtime: "runc", Downloads: 3,
		KeptLogs: -1, ReclaimThreshold: 80,
	}
}

// Validate checks settings that depend on each other and sets derived ones.
func (c *Config) Validate() error {
	if !filepath.IsAbs(c.DataRoot) || !filepath.IsAbs(c.ExecRoot) {
		return errs.Invalidf("--data-root and --exec-root must be absolute paths")
	}
	c.DataRoot, c.ExecRoot = filepath.Clean(c.DataRoot), filepath.Clean(c.ExecRoot)
	if len(c.Hosts) == 0 {
		c.Hosts = []string{"unix://" + filepath.Join(c.ExecRoot, "skep.sock")}
		c.localTLS = true
	}
	if c.CgroupParent != "" {
		c.CgroupParent = path.Join("/", c.CgroupParent)
	}
	c.PidFile = cmp.Or(c.PidFile, filepath.Join(c.ExecRoot, "skep.pid"))
	c.SeccompProfile = cmp.Or(c.SeccompProfile, "builtin")
	c.CDIDirs = slices.DeleteFunc(c.CDIDirs, func(dir string) bool { return dir == "" })
	if err := c.validateValues(); err != nil {
		return err
	}
	if err := c.validateTLS(); err != nil {
		return err
	}
	if err := spec.ValidateDefaultLog(c.LogDriver, c.LogOpts); err != nil {
		return err
	}
	return c.validateRuntimes()
}

// validateValues checks the settings that are valid or not on their own.
func (c *Config) validateValues() error {
	if _, err := c.level(); err != nil {
		return err
	}
	if c.LogFormat != "text" && c.LogFormat != "json" {
		return errs.Invalidf("invalid log format: %s (text or json)", c.LogFormat)
	}
	if !slices.Contains([]string{"auto", "always", "never"}, c.DockerSocket) {
		return errs.Invalidf("invalid --docker-socket: %s (auto, always or never)", c.DockerSocket)
	}
	for _, l := range c.Labels {
		if key, _, ok := strings.Cut(l, "="); !ok || key == "" {
			return errs.Invalidf("bad attribute format: %s (KEY=VALUE is expected)", l)
		}
	}
	for _, m := range c.Mirrors {
		if err := image.ValidateMirror(m); err != nil {
			return err
		}
	}
	if _, err := hostinfo.ParseGeneric(c.Generic); err != nil {
		return err
	}
	if c.MTU < 0 {
		return errs.Invalidf("invalid default MTU: %d", c.MTU)
	}
	if c.MetricsAddr != "" {
		if _, _, err := net.SplitHostPort(c.MetricsAddr); err != nil {
			return errs.Invalidf("invalid metrics address %q: HOST:PORT is expected", c.MetricsAddr)
		}
	}
	if t := c.ReclaimThreshold; t != 0 && (t < 10 || t > 99) {
		return errs.Invalidf("invalid --reclaim-threshold: %d (a percentage from 10 to 99, or 0 for never)", t)
	}
	if c.Downloads < 0 {
		return errs.Invalidf("invalid max concurrent downloads: %d", c.Downloads)
	}
	switch m := container.IpcMode(c.IPCMode); {
	case !m.Valid():
		return errs.Invalidf("default IPC mode setting (%s) is invalid; use \"shareable\" or \"private\"", m)
	case m != "" && !m.IsPrivate() && !m.IsShareable():
		return errs.Invalidf("IPC mode %q is not supported as default value; use \"shareable\" or \"private\"", m)
	}
	if m := container.CgroupnsMode(c.CgroupnsMode); !m.Valid() {
		return errs.Invalidf("invalid default cgroup namespace (%s): use \"host\" or \"private\"", m)
	}
	if c.ShmSize < 0 {
		return errs.Invalidf("default shm size must not be negative")
	}
	return nil
}

// validateTLS checks the TLS settings and completes them as dockerd does: clients are verified
// unless that is disabled. Without a CA, clients cannot be verified, so the API is only served at
// addresses that the operator has set.
func (c *Config) validateTLS() error {
	// --tlsverify implies --tls. --tls with a CA implies --tlsverify, unless --tlsverify=false is set (anyClient).
	if c.TLSVerify || c.TLS && c.TLSCA != "" && !c.anyClient {
		c.TLS, c.TLSVerify = true, true
	}
	if c.TLS && (c.TLSCert == "" || c.TLSKey == "") {
		return errs.Invalidf("TLS needs --tlscert and --tlskey")
	}
	if c.TLSVerify && c.TLSCA == "" {
		return errs.Invalidf("--tlsverify needs --tlscacert, to check clients against")
	}
	c.localTLS = c.localTLS && c.TLS // Validate has set localTLS if there is no --host
	if c.localTLS && !c.TLSVerify && !c.anyClient {
		c.localTLS = false
		c.notices = append(c.notices, notice{setting: "tls",
			note: "the API is served at " + localTLSAddr + " only with --tlscacert, or with --tlsverify=false for any client", unmet: true})
	}
	return nil
}

// validateRuntimes checks the runtimes of containers.
func (c *Config) validateRuntimes() error {
	for name, path := range c.Runtimes {
		if name == "runc" {
			return errs.Invalidf("runtime name 'runc' is reserved")
		}
		// The program may be installed later. Until then, containers with this runtime are refused.
		if found, err := exec.LookPath(path); err == nil {
			c.Runtimes[name] = found
		}
	}
	if _, ok := c.Runtimes[c.Runtime]; !ok && c.Runtime != "runc" && c.Runtime != runcShim {
		return errs.Invalidf("specified default runtime '%s' does not exist", c.Runtime)
	}
	return nil
}

// seccomp returns the default seccomp profile in the format of engine.Config.
func (c *Config) seccomp() (string, error) {
	switch c.SeccompProfile {
	case "", "builtin":
		return "", nil
	case "unconfined":
		return "unconfined", nil
	}
	profile, err := faultfs.ReadAtMost(c.SeccompProfile, maxConfigFile)
	if err != nil {
		return "", fmt.Errorf("opening seccomp profile (%s) failed: %w", c.SeccompProfile, err)
	}
	return string(profile), nil
}

// level returns the minimum log level.
func (c *Config) level() (slog.Level, error) {
	if c.Debug {
		return slog.LevelDebug, nil
	}
	switch c.LogLevel {
	case "debug", "trace":
		return slog.LevelDebug, nil
	case "info":
		return slog.LevelInfo, nil
	case "warn", "warning":
		return slog.LevelWarn, nil
	case "error", "fatal", "panic":
		return slog.LevelError, nil
	}
	return 0, errs.Invalidf("invalid logging level: %s", c.LogLevel)
}

// parseNetworkOpt parses DRIVER=OPTION=VALUE. If the option is ignored, it returns an empty key.
func (c *Config) parseNetworkOpt(raw string) (key, value string, err error) {
	driver, opt, _ := strings.Cut(raw, "=")
	key, value, ok := strings.Cut(opt, "=")
	if !ok || key == "" {
		return "", "", fmt.Errorf("invalid network option %q: DRIVER=OPTION=VALUE is expected", raw)
	}
	if driver != "bridge" && key == "encrypted" {
		return "", "", fmt.Errorf("default network option %s is not supported: networks would not be encrypted; give it to each: network create --opt encrypted", raw)
	}
	if driver != "bridge" {
		c.notices = append(c.notices, notice{setting: "default network option " + raw,
			note: "only networks of driver bridge have default options", unmet: true})
		return "", "", nil
	}
	return key, value, nil
}

// parsePool parses an address pool in the format of dockerd's flag: base=…,size=….
func parsePool(raw string) (AddressPool, error) {
	fields, err := csv.NewReader(strings.NewReader(raw)).Read()
	if err != nil {
		return AddressPool{}, fmt.Errorf("address pool %q: %w", raw, err)
	}
	var p AddressPool
	for _, f := range fields {
		key, value, _ := strings.Cut(f, "=")
		switch key {
		case "base":
			p.Base, err = netip.ParsePrefix(value)
		case "size":
			p.Size, err = strconv.Atoi(value)
		default:
			err = fmt.Errorf("unexpected key '%s' in '%s'", key, f)
		}
		if err != nil {
			return p, fmt.Errorf("address pool %q: %w", raw, err)
		}
	}
	if !p.Base.IsValid() || p.Size < p.Base.Bits() || p.Size > p.Base.Addr().BitLen() {
		return p, fmt.Errorf("address pool %q: size must lie between the base's own prefix length and its address length", raw)
	}
	p.Base = p.Base.Masked()
	return p, nil
}
