// Package health holds the current problems of this host. The package that finds a problem sets its
// condition and clears it later. Each change is logged once, and `info` shows what is set. daemon
// creates the Board and passes it on.
package health

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Kind is a kind of condition, with a machine-readable name, a severity and a message.
type Kind struct {
	Name  string
	Level slog.Level
	text  string // format; the first argument is About, the second is Detail
}

// The kinds of conditions. Each comment says what About and Detail contain.
var (
	// DataPath means that the swarm's networks on this node differ from the desired state.
	DataPath = Kind{"data-path", slog.LevelWarn, "%[1]s is out of sync with the swarm (retrying): %[2]s"}
	// Path is about a node and a problem of the network paths to it. The detail describes the problem.
	Path = Kind{"path", slog.LevelWarn, "the swarm's networks fail a check (%[1]s): %[2]s; run 'skep network doctor' for a solution"}
	// PortTaken is about a port, such as "8080/tcp". The detail is the process that holds it.
	PortTaken = Kind{"port-taken", slog.LevelError, "published port %[1]s is in use on this node, which does not serve it: %[2]s holds it"}
	// FirewallDrops is about a rule of the host's firewall. The detail is skep's interface.
	FirewallDrops = Kind{"firewall-drops", slog.LevelWarn, "the host's firewall drops packets of containers by %[1]s; add rules there that accept traffic from and to %[2]s"}
	// ForwardingOff is about a kernel setting that keeps the host from forwarding packets. The detail says why it stays.
	ForwardingOff = Kind{"forwarding-off", slog.LevelWarn, "%[1]s is 0, so published ports and outgoing connections of containers fail (%[2]s); run 'sysctl -w %[1]s=1'"}
	// FirewallShut is about a firewall that skep cannot configure to accept packets.
	FirewallShut = Kind{"firewall-shut", slog.LevelWarn, "%[1]s may drop containers' packets: %[2]s"}
	// RulesGone is about one of skep's firewall tables.
	RulesGone = Kind{"rules-gone", slog.LevelError, "the firewall rules of %[1]s were removed and cannot be restored yet: %[2]s"}
	// NotIsolated is about containers that should not reach each other. The detail is the reason.
	NotIsolated = Kind{"not-isolated", slog.LevelWarn, "%[1]s are not isolated from each other: %[2]s"}
	// EncryptionUnavailable is about the affected networks. The detail lists the hosts.
	EncryptionUnavailable = Kind{"encryption-unavailable", slog.LevelWarn,
		"%[1]s do not reach %[2]s: IPsec is unavailable here or there, and WireGuard needs skep 1.1 or later there and on the managers; upgrade them, or load the modules esp4, esp6 and xfrm_user on both sides and restart skep"}
	// BridgeTaken is about Docker's name for the default bridge. The detail is the name that skep uses.
	BridgeTaken = Kind{"bridge-taken", slog.LevelWarn, "the default bridge is %[2]s, because another container engine uses %[1]s"}
	// DiskFull is about a directory. The detail is the remaining space.
	DiskFull = Kind{"disk-full", slog.LevelError, "the disk of %[1]s is almost full: %[2]s"}
	// LogRefused is about a manager's Raft log. The detail is the write error.
	LogRefused = Kind{"log-refused", slog.LevelError, "the disk refuses writes of %[1]s; this manager cannot help to form a quorum until writes succeed: %[2]s"}
	// ClockJumped and ClockDiffers are about the host's clock.
	ClockJumped  = Kind{"clock-jumped", slog.LevelWarn, "%[1]s %[2]s; timestamps from before and after are not comparable"}
	ClockDiffers = Kind{"clock-differs", slog.LevelWarn, "%[1]s %[2]s the leader's; synchronize both with the same time server"}
	// Setting is about a daemon setting that is accepted but ignored. The detail is the reason.
	Setting = Kind{"setting", slog.LevelWarn, "the setting %[1]s has no effect: %[2]s"}
	// OpenAPI is about an address of the API. The detail is the missing protection.
	OpenAPI = Kind{"open-api", slog.LevelWarn, "the API is served at %[1]s without %[2]s: any client that reaches the address has root access to this host"}
	// BadDevice is about a CDI spec file.
	BadDevice = Kind{"bad-device", slog.LevelWarn, "CDI: Error associated with spec file %[1]s: %[2]s"}
	// Plugin is about a managed plugin of this host. The detail has none of its settings or output.
	Plugin = Kind{"plugin", slog.LevelWarn, "plugin %[1]s: %[2]s"}
	// Exposed is about one of the daemon's directories. The detail says which users could change it.
	Exposed = Kind{"exposed", slog.LevelWarn, "users other than root could change the contents of %[1]s, including keys and programs that run as root: %[2]s"}
	// Damaged is about a file, or the object that it stored. The detail says what to do.
	Damaged = Kind{"damaged", slog.LevelError, "%[1]s is damaged: %[2]s"}
	// SameIdentity is about the node. The detail says what to do.
	SameIdentity = Kind{"same-identity", slog.LevelError, "%[1]s runs on two hosts: %[2]s"}
)

// Condition is one current problem.
type Condition struct {
	Kind   Kind
	About  string // the subject, which distinguishes conditions of one kind
	Detail string
	Since  time.Time
}

// Text returns the message for users, on one line.
func (c Condition) Text() string {
	text := fmt.Sprintf(c.Kind.text, c.About, c.Detail)
	return strings.Join(strings.Fields(text), " ")
}

type key struct {
	kind  Kind
	about string
}

// Board holds the conditions of one host. It is safe for concurrent use, and does no I/O under its lock. A
// nil *Board discards everything.
type Board struct {
	log *slog.Logger
	mu  sync.Mutex
	all map[key]Condition
}

// New returns an empty Board.
func New(log *slog.Logger) *Board { return &Board{log: log, all: map[key]Condition{}} }

// Set sets a condition. Setting it again with the same detail has no effect.
func (b *Board) Set(kind Kind, about, detail string) {
	b.change(func() []transition { return b.set(kind, about, detail) })
}

// Clear clears a condition, if it is set.
func (b *Board) Clear(kind Kind, about string) {
	b.change(func() []transition { return b.clear(key{kind, about}) })
}

// Replace replaces all conditions of a kind. details maps each subject to its detail.
func (b *Board) Replace(kind Kind, details map[string]string) {
	b.change(func() (all []transition) {
		for k := range b.all {
			if _, stays := details[k.about]; k.kind == kind && !stays {
				all = append(all, b.clear(k)...)
			}
		}
		for _, about := range slices.Sorted(maps.Keys(details)) {
			all = append(all, b.set(kind, about, details[about])...)
		}
		return all
	})
}

// transition is a change of a condition that has to be logged.
type transition struct {
	Condition
	cleared bool
}

// change calls do under the lock and logs the transitions afterwards, because logging may block.
func (b *Board) change(do func() []transition) {
	if b == nil {
		return
	}
	b.mu.Lock()
	all := do()
	b.mu.Unlock()
	for _, n := range all {
		if n.cleared {
			b.log.Info("over: "+n.Text(), "condition", n.Kind.Name)
		} else {
			b.log.Log(context.Background(), n.Kind.Level, n.Text(), "condition", n.Kind.Name)
		}
	}
}

func (b *Board) set(kind Kind, about, detail string) []transition {
	cond := Condition{Kind: kind, About: about, Detail: detail, Since: time.Now()}
	old, exists := b.all[key{kind, about}]
	if exists {
		cond.Since = old.Since
	}
	b.all[key{kind, about}] = cond
	// A new detail of a service's condition is not logged either, since it may change with each task.
	if exists && (old.Detail == detail || slices.Contains(ServiceKinds(), kind)) {
		return nil
	}
	return []transition{{Condition: cond}}
}

func (b *Board) clear(k key) []transition {
	c, exists := b.all[k]
	if !exists {
		return nil
	}
	delete(b.all, k)
	return []transition{{Condition: c, cleared: true}}
}

// List returns the conditions, the most severe first.
func (b *Board) List() []Condition {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.SortedFunc(maps.Values(b.all), func(x, y Condition) int {
		return cmp.Or(cmp.Compare(y.Kind.Level, x.Kind.Level), cmp.Compare(x.Kind.Name, y.Kind.Name), cmp.Compare(x.About, y.About))
	})
}

// Details returns the details of the conditions of a kind, by subject.
func (b *Board) Details(kind Kind) map[string]string {
	out := map[string]string{}
	for _, c := range b.List() {
		if c.Kind == kind {
			out[c.About] = c.Detail
		}
	}
	return out
}

// maxWarnings is the maximum number of conditions that `info` shows.
const maxWarnings = 50

// Warnings returns the conditions as `info` shows them.
func (b *Board) Warnings() []string {
	var out []string
	for i, c := range b.List() {
		if i == maxWarnings {
			return append(out, "WARNING: there are more warnings; see the daemon's log")
		}
		out = append(out, "WARNING: "+c.Text())
	}
	return out
}
