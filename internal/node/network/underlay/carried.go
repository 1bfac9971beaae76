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

// carried is a WireGuard device in this process, for kernels without WireGuard.
type carried struct {
	*wireguard.Device
	ns netns.NsHandle
}

func carry(ns netns.NsHandle, name string, mtu int, log *slog.Logger) (driver, error) {
	c := &carried{ns: ns}
	return c, namespace.Do(ns, func() error {
		t, err := tun.CreateTUN(name, mtu)
		if err != nil {
			return err
		}
		tell := func(format string, args ...any) { log.Debug(name + ": " + fmt.Sprintf(format, args...)) }
		c.Device = wireguard.NewDevice(t, conn.NewDefaultBind(), &wireguard.Logger{Verbosef: wireguard.DiscardLogf, Errorf: tell})
		return nil
	})
}

// set configures the device by its text protocol: https://www.wireguard.com/xplatform.
func (c *carried) set(cfg wgtypes.Config) error {
	var b strings.Builder
	say := func(key string, value any) { fmt.Fprintf(&b, "%s=%v\n", key, value) }
	if cfg.PrivateKey != nil {
		say("private_key", hex.EncodeToString(cfg.PrivateKey[:]))
	}
	if cfg.ListenPort != nil {
		say("listen_port", *cfg.ListenPort)
	}
	for _, p := range cfg.Peers {
		say("public_key", hex.EncodeToString(p.PublicKey[:]))
		if p.Remove {
			say("remove", true)
			continue
		}
		if p.Endpoint != nil {
			say("endpoint", p.Endpoint)
		}
		say("persistent_keepalive_interval", int(p.PersistentKeepaliveInterval.Seconds()))
		say("replace_allowed_ips", p.ReplaceAllowedIPs)
		for _, a := range p.AllowedIPs {
			say("allowed_ip", &a)
		}
	}
	return namespace.Do(c.ns, func() error { // its socket is opened here
		if err := c.IpcSet(b.String()); err != nil {
			return err
		}
		return c.Up()
	})
}

func (c *carried) peers() ([]wgtypes.Peer, error) { return nil, nil } // it is new

func (c *carried) leave() { c.Close() }
