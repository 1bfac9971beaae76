// Package doctor finds problems of a host and its swarm, and suggests solutions. It checks the
// kernel, the host's current problems (package health), the ports of other managers and the
// networks between nodes. It changes nothing. httpapi calls it.
package doctor

import (
	"cmp"
	"context"
	"net"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Level is the severity of a finding.
type Level = skepapi.FindingLevel

// The levels.
const (
	OK      = skepapi.FindingOK
	Warning = skepapi.FindingWarning
	Error   = skepapi.FindingError
)

// Finding is the result of a check.
type Finding = skepapi.Finding

// Doctor checks a host. All fields are required unless their comments say otherwise.
type Doctor struct {
	Host   *hostinfo.Host
	Health *health.Board
	MTU    int // of containers' networks, as configured; 0: the host's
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

// Examine runs all checks in a fixed order, and adds the known problems to their checks. A check without problems has one
// finding of level OK, except for those of logs and of what only managers know.
func (d *Doctor) Examine(ctx context.Context, problems []skepapi.ProblemStatus) []Finding {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	info := d.Member.Info(ctx)
	var all []Finding
	for _, x := range []struct {
		about, okText string
		check         func() []Finding
	}{
		{"clock", "the clock is synchronized with a time server", clock},
		{"kernel", "the kernel has the features that containers and networks need", d.kernel},
		{"updates", "", func() []Finding { return updates(ctx) }},
		{"disk", "no disk is known to be full or read-only", nothing},
		{"logs", "", d.logs},
		{"ports", "the swarm's ports are available", func() []Finding { return d.ports(ctx, info) }},
		{"mtu", "the MTU of containers fits the host's network", func() []Finding { return d.mtu(info) }},
		{"firewall", "no firewall is known to drop the packets of containers", nothing},
		{"network", "no problem is known; 'skep network doctor' on a manager tests the swarm's networks", nothing},
		{"certificate", "this host has no expired or expiring node certificate",
			func() []Finding { return certificate(d.Member.Certificate(), time.Now(), info) }},
		{"managers", "all managers are reachable",
			func() []Finding { return d.quorum(ctx, info) }},
		{"nodes", "", nothing},
		{"swarm", "", nothing},
		{"services", "", nothing},
	} {
		found := findingsOf(problems, x.about)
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

// findingsOf returns the problems that belong to a check.
func findingsOf(problems []skepapi.ProblemStatus, check string) (found []Finding) {
	for _, p := range problems {
		if r := health.Kind(p.Condition).Rule(); r.Check == check {
			f := Finding{Level: Warning, Text: p.Warning, Condition: p.Condition}
			if r.Severe && r.Kind != health.NodeDown { // the check of managers says whether the swarm can do without it
				f.Level = Error
			}
			if p.NodeID != "" || r.Check == "disk" && r.Kind != health.Damaged { // other remedies of this host are to run the doctor
				f.Do = p.Advice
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

func compareFindings(f, g Finding) int {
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
			*text = sanitize.Cut(plain, maxText)
		}
	}
	return found
}
