package schedule

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
)

// maxWithFree is how many waiting tasks of a group say how much is free. The amount changes with every task that
// starts or ends, and each change is a write for each of them.
const maxWithFree = 100

// demand is an amount of a resource that a task reserves, and what a host has free of it.
type demand struct {
	unit       string
	need, free int64
	format     func(int64) string
}

func formatCPUs(n int64) string  { return strconv.FormatFloat(float64(n)/1e9, 'f', -1, 64) }
func formatBytes(n int64) string { return units.BytesSize(float64(n)) }
func formatCount(n int64) string { return strconv.FormatInt(n, 10) }

// unmetOn returns the reservations for which a host has no room.
func (n *requirements) unmetOn(h *host) []demand {
	all := []demand{{"CPUs", n.cpu, max(0, h.cpu), formatCPUs}, {"of memory", n.mem, max(0, h.mem), formatBytes}}
	for _, kind := range slices.Sorted(maps.Keys(n.generic)) {
		all = append(all, demand{kind, n.generic[kind], max(0, h.generic[kind]), formatCount})
	}
	return slices.DeleteFunc(all, func(d demand) bool { return d.need <= d.free })
}

// shortage takes the hosts that lack resources, and describes the one that comes closest: what the task needs, and what
// is free. Both texts are appended to an explanation, and are "" without hosts. Hosts that the task could not use
// anyway count only if there are no others.
func (n *requirements) shortage(full []*host) (needs, free string) {
	usable := slices.DeleteFunc(slices.Clone(full), func(h *host) bool {
		return n.classObstacle(h.class) != none || !cluster.MatchAll(n.ofOneNode, h.node)
	})
	if len(usable) == 0 {
		usable = full
	}
	var best []demand
	bestShare := -1.0
	for _, h := range usable {
		unmet, share := n.unmetOn(h), 1.0
		for _, d := range unmet {
			share = min(share, float64(d.free)/float64(d.need))
		}
		if share > bestShare {
			best, bestShare = unmet, share
		}
	}
	if len(best) == 0 {
		return "", ""
	}
	var needed, left []string
	for _, d := range best {
		needed, left = append(needed, d.format(d.need)+" "+d.unit), append(left, d.format(d.free))
	}
	return ": needs " + strings.Join(needed, " and "), ", the best node has " + strings.Join(left, " and ") + " free"
}
