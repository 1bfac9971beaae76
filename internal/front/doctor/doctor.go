// Package doctor finds problems of a host and its swarm, and suggests solutions. It checks the
// kernel, the host's current problems (package health), the ports of other managers and the
// networks between nodes. It changes nothing. httpapi calls it.
package doctor

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Level is the severity of a finding.
type Level string

// The levels.
const (
	OK      Level = "ok"
	Warning Level = "warning" // works, and may not for long
	Error   Level = "error"   // does not work
)

// Finding is the result of a check.
type Finding struct {
	About string // clock, kernel, …
	Level Level
	Text  string
	Do    string `json:",omitempty"` // what solves the problem

	key string // identifies the problem, even if the text changes
}

// Doctor checks a host. All fields are required unless their comments say otherwise.
type Doctor struct {
	Host     *hostinfo.Host
	Health   *health.Board
	DataRoot string
	MTU      int // of containers' networks, as configured; 0: the host's
	// UnlimitedLogs means that the logs of containers without options of their own are not rotated.
	UnlimitedLogs bool
	Member        interface {
		Info(context.Context) swarm.Info
		Certificate() time.Time
		Control() (*control.API, error)
	}
	// Underlay returns how the swarm's underlay is implemented on this host, or "" if there is
	// none.
	Underlay func() string
	// EgressHook reports whether nftables has an egress hook. If nil, it has.
	EgressHook func() bool
	// Nodes sends requests to other nodes.
	Nodes Nodes
	// Modules is the directory of the kernel's modules. If empty, it is /lib/modules.
	Modules string

	testing keylock.Keyed // held during a test of the swarm's networks
}

// timeout is the timeout for all checks together.
const timeout = 10 * time.Second

// Examine runs all checks in a fixed order. A check without problems has one finding of level OK. The check of logs
// has none then, and neither has that of services, whose problems only managers know.
func (d *Doctor) Examine(ctx context.Context) []Finding {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	info := d.Member.Info(ctx)
	var all []Finding
	for _, x := range []struct {
		about, okText string
		kinds         []health.Kind // problems that belong to this check
		check         func() []Finding
	}{
		{"clock", "the clock is synchronized with a time server", []health.Kind{health.ClockJumped, health.ClockDiffers}, clock},
		{"kernel", "the kernel has the features that containers and networks need", []health.Kind{health.AppArmor, health.BadDevice, health.EncryptionUnavailable}, d.kernel},
		{"disk", "there is enough free disk space", []health.Kind{health.DiskFull, health.DiskFilling, health.LogRefused, health.Damaged}, d.disk},
		{"logs", "", nil, d.logs},
		{"ports", "the swarm's ports are available", []health.Kind{health.PortTaken, health.BridgeTaken}, func() []Finding { return d.ports(ctx, info) }},
		{"mtu", "the MTU of containers fits the host's network", nil, func() []Finding { return d.mtu(info) }},
		{"firewall", "no firewall is known to drop the packets of containers",
			[]health.Kind{health.FirewallDrops, health.FirewallShut, health.RulesGone, health.DataPath}, nothing},
		{"network", "no problem is known; 'skep network doctor' on a manager tests the swarm's networks",
			[]health.Kind{health.SubnetOverlap, health.NodeOverlap, health.Path, health.HostDead, health.ResolverRestart, health.ForwardingOff}, nothing},
		{"certificate", "this host has no expired or expiring node certificate", nil,
			func() []Finding { return certificate(d.Member.Certificate(), time.Now(), info) }},
		{"managers", "all managers are reachable", []health.Kind{health.SameIdentity, health.FormerManager, health.SwarmReplaced, health.Removed},
			func() []Finding { return d.quorum(ctx, info) }},
		{"services", "", append(health.ServiceKinds(), health.TaskPullsFail), nothing},
	} {
		found := d.conditions(x.kinds)
		found = append(found, x.check()...)
		if len(found) == 0 && x.okText != "" {
			found = []Finding{{Level: OK, Text: x.okText}}
		}
		for _, f := range found {
			f.About = x.about
			all = append(all, f)
		}
	}
	return all
}

func nothing() []Finding { return nil }

// conditions returns the host's current problems of the given kinds. Their texts say what to do.
func (d *Doctor) conditions(kinds []health.Kind) (found []Finding) {
	for _, c := range d.Health.List() {
		if slices.Contains(kinds, c.Kind) {
			f := Finding{Level: Warning, Text: c.Text()}
			if c.Kind.Level >= slog.LevelError {
				f.Level = Error
			}
			found = append(found, f)
		}
	}
	return found
}

// interfaceOf returns the interface with an address, or nil.
func interfaceOf(ip net.IP) *net.Interface {
	all, _ := net.Interfaces()
	for _, i := range all {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && n.IP.Equal(ip) {
				return &i
			}
		}
	}
	return nil
}

func (f Finding) compare(g Finding) int {
	return cmp.Or(cmp.Compare(f.About, g.About), cmp.Compare(f.Text, g.Text))
}

// maxText limits the length of a finding, because a part of the text comes from other nodes.
const maxText = 1000

// printable replaces control characters, which a terminal would interpret.
func printable(found []Finding) []Finding {
	for i := range found {
		for _, text := range []*string{&found[i].Text, &found[i].Do} {
			plain := strings.Map(func(r rune) rune {
				if unicode.IsPrint(r) {
					return r
				}
				return ' '
			}, *text)
			*text = strings.ToValidUTF8(plain[:min(len(plain), maxText)], "")
		}
	}
	return found
}
