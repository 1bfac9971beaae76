package underlay

import (
	"encoding/hex"
	"fmt"
	"log/slog"
	"strings"

	"github.com/vishvananda/netns"
	"golang.zx2c4.com/wireguard/conn"
	wireguard "golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// userspace is a WireGuard device in this process, for kernels without WireGuard.
type userspace struct {
	*wireguard.Device
	ns netns.NsHandle
}

// newUserspace creates a TUN interface in ns, and runs WireGuard on it in this process.
func newUserspace(ns netns.NsHandle, name string, mtu int, log *slog.Logger) (driver, error) {
	c := &userspace{ns: ns}
	return c, namespace.Do(ns, func() error {
		t, err := tun.CreateTUN(name, mtu)
		if err != nil {
			return err
		}
		logf := func(format string, args ...any) { log.Debug(name + ": " + fmt.Sprintf(format, args...)) }
		c.Device = wireguard.NewDevice(vxlanTUN{t}, conn.NewDefaultBind(), &wireguard.Logger{Verbosef: wireguard.DiscardLogf, Errorf: logf})
		return nil
	})
}

// set configures the device by its text protocol: https://www.wireguard.com/xplatform.
func (c *userspace) set(cfg wgtypes.Config) error {
	var b strings.Builder
	write := func(key string, value any) { fmt.Fprintf(&b, "%s=%v\n", key, value) }
	if cfg.PrivateKey != nil {
		write("private_key", hex.EncodeToString(cfg.PrivateKey[:]))
	}
	if cfg.ListenPort != nil {
		write("listen_port", *cfg.ListenPort)
	}
	for _, p := range cfg.Peers {
		write("public_key", hex.EncodeToString(p.PublicKey[:]))
		if p.Remove {
			write("remove", true)
			continue
		}
		if p.Endpoint != nil {
			write("endpoint", p.Endpoint)
		}
		write("persistent_keepalive_interval", int(p.PersistentKeepaliveInterval.Seconds()))
		write("replace_allowed_ips", p.ReplaceAllowedIPs)
		for _, a := range p.AllowedIPs {
			write("allowed_ip", &a)
		}
	}
	return namespace.Do(c.ns, func() error { // its socket is opened here
		if err := c.IpcSet(b.String()); err != nil {
			return err
		}
		return c.Up()
	})
}

func (c *userspace) peers() ([]wgtypes.Peer, error) { return nil, nil } // it ends with its process, so it inherits none

func (c *userspace) leave() { c.Close() }
