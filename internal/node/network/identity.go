package network

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/ipsec"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/node/network/underlay"
)

// identity distinguishes daemons that share a network namespace. Their interfaces and tables are marked
// with their owner. The first daemon's tables have plain names, those of others have a suffix.
type identity struct {
	owner  string       // eight hexadecimal digits, until a reboot
	suffix string       // of the names of tables: "" or "-" and the owner
	alive  net.Listener // tells other daemons that this one runs
	links  *link.Host
}

// identify determines the daemon's owner mark and the suffix of its tables. It first deletes the bridges and rules
// of daemons that neither run nor have running containers.
func identify(ns netns.NsHandle, cfg Config) (*identity, error) {
	id := &identity{}
	var err error
	if id.owner, err = ownerIn(cfg.ExecDir); err != nil {
		return nil, err
	}
	if id.links, err = link.On(ns, link.Mark{Owner: id.owner}); err != nil {
		return nil, err
	}
	id.links.NoForwarding = cfg.NoForwarding
	owners, err := clearLeftovers(ns, id.links, cfg)
	if err != nil {
		return nil, err
	}
	id.suffix = suffixOf(id.owner, owners)
	return id, namespace.Do(ns, func() error {
		id.alive, err = net.Listen("unix", aliveSocket(id.owner))
		return err
	})
}

// Clear deletes what daemons that no longer run left in the network namespace of the calling thread,
// and the operator's nftables table (firewall.UserTable) if it is empty and no daemon has tables left.
func Clear(cfg Config) error {
	ns, err := namespace.Here()
	if err != nil {
		return err
	}
	defer ns.Close()
	links, err := link.On(ns, link.Mark{})
	if err != nil {
		return err
	}
	defer links.Close()
	owners, err := clearLeftovers(ns, links, cfg)
	if err != nil || len(owners) > 0 {
		return err
	}
	return firewall.DropEmptyUserTable(ns)
}

// clearLeftovers deletes the bridges and rules of daemons that neither run nor have running containers. It returns the
// owners of the remaining tables, by table name.
func clearLeftovers(ns netns.NsHandle, links *link.Host, cfg Config) (map[string]string, error) {
	c := nft.On(ns)
	defer c.Close()
	owners, err := c.Owners(nft.IP4)
	if err != nil {
		return nil, err
	}
	gone, err := links.SweepOwners(owners, func(owner string) bool { return runs(ns, owner) })
	if err != nil {
		return nil, err
	}
	for table, owner := range owners {
		suffix, ours := strings.CutPrefix(table, firewall.Table)
		if !ours || !gone[owner] {
			continue
		}
		delete(owners, table)
		former := identity{suffix: suffix}
		if err := errors.Join(firewall.DropTables(ns, c, suffix), underlay.DropTables(c, suffix), ipsec.Clear(ns, suffix)); err != nil {
			return nil, err
		}
		if err := firewall.OtherFirewalls(former.firewallConfig(ns, cfg)).Close(context.Background()); err != nil {
			cfg.Log.Warn("rules of an earlier daemon not deleted from another firewall", "err", err)
		}
	}
	return owners, nil
}

// suffixOf chooses the suffix of a daemon's names. A daemon that had one keeps it when the first daemon
// is gone, since the tables and interfaces of its running containers have it.
func suffixOf(owner string, owners map[string]string) string {
	suffix, first := "-"+owner, owners[firewall.Table]
	// Use the suffix if another daemon owns the table with the plain name, or if the table with the suffix exists.
	if first != "" && first != owner || owners[firewall.Table+suffix] != "" {
		return suffix
	}
	return ""
}

// firewallConfig returns the configuration of the host's firewall.
func (id *identity) firewallConfig(ns netns.NsHandle, cfg Config) firewall.Config {
	return firewall.Config{NS: ns, Owner: id.owner, Suffix: id.suffix, Off: cfg.NoRules, Off6: cfg.NoRules6,
		Passes: cfg.acceptMark, NoEgressHook: cfg.NoEgressHook, Bus: cfg.Bus, Health: cfg.Health, Log: cfg.Log}
}

func (id *identity) close() { _ = id.alive.Close() }

func aliveSocket(owner string) string { return "@skep-network-" + owner }

// ownerIn reads the owner mark of the daemon with this directory, or creates it.
func ownerIn(dir string) (string, error) {
	path := filepath.Join(dir, "owner")
	raw, err := os.ReadFile(path)
	if owner := strings.TrimSpace(string(raw)); err == nil && len(owner) == 8 {
		return owner, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return "", err
	}
	var b [4]byte
	rand.Read(b[:])
	owner := hex.EncodeToString(b[:])
	return owner, atomicfile.WriteFile(path, []byte(owner+"\n"))
}

// runs reports whether the daemon with an owner mark runs. Only ECONNREFUSED means that it does not: a daemon never
// accepts connections to its socket, so a full backlog may cause other errors.
func runs(ns netns.NsHandle, owner string) bool {
	err := namespace.Do(ns, func() error {
		conn, err := net.Dial("unix", aliveSocket(owner))
		if err == nil {
			conn.Close()
		}
		return err
	})
	return !errors.Is(err, unix.ECONNREFUSED)
}
