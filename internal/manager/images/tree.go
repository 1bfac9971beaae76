package images

import (
	"maps"
	"slices"
	"time"

	"github.com/containerd/platforms"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// fanOut is the number of nodes that one node serves before another is preferred.
const fanOut = 2

// tree records which node gets an image from which. Nodes that are still fetching are sources too, so the image
// spreads as a binary tree, and its first holder sends it twice.
type tree struct {
	members []*member // in the order in which they became known
	used    time.Time
}

// member is a node that has the image or has asked for it.
type member struct {
	node     string
	has      []string // the platforms that are complete
	fetching string   // the platform that it is fetching from other nodes, or ""
	ref      string   // by which it has asked; "" if it has not
	source   *member
	sent     int // how often it was named as a source
}

func (t *tree) member(node string) *member {
	i := slices.IndexFunc(t.members, func(m *member) bool { return m.node == node })
	if i < 0 {
		i, t.members = len(t.members), append(t.members, &member{node: node})
	}
	return t.members[i]
}

// update records what nodes have reported.
func (t *tree) update(held holdings) {
	for _, m := range t.members {
		m.has = nil
	}
	for _, node := range slices.Sorted(maps.Keys(held)) {
		for _, h := range held[node] {
			m := t.member(node)
			m.has, m.fetching = h.Platforms, ""
		}
	}
}

// assign returns the source from which node should fetch, or "". local means that no registry has the image. A node that
// is still fetching only serves nodes that became members after it, so that no two wait for each other.
func (t *tree) assign(node string, q nodeapi.ImageQuery, local bool, usable func(node string) bool) string {
	if !slices.ContainsFunc(t.members, func(m *member) bool { return usable(m.node) && runsOn(q.Platform, m.has...) }) {
		return ""
	}
	caller := t.member(node)
	var best *member
	earlier := true
	for _, m := range t.members {
		earlier = earlier && m != caller
		// A source has the image for the platform, or is an earlier member that is fetching it for that platform.
		if m == caller || !usable(m.node) || slices.Contains(q.Avoid, m.node) ||
			!runsOn(q.Platform, m.has...) && (!earlier || m.fetching != q.Platform) {
			continue
		}
		if m == caller.source { // another task of the node has asked before
			best = m
			break
		}
		if best == nil || m.sent/fanOut < best.sent/fanOut {
			best = m
		}
	}
	if best == nil {
		return ""
	}
	if caller.ref = q.Ref; local { // otherwise the caller tries the registry first, so it is no source yet
		caller.fetching = q.Platform
	}
	if caller.source != best {
		caller.source = best
		best.sent++
	}
	return best.node
}

// runsOn reports whether a host of a platform can run an image for one of imagePlatforms.
func runsOn(host string, imagePlatforms ...string) bool {
	own, err := platforms.Parse(host)
	return err == nil && slices.ContainsFunc(imagePlatforms, func(other string) bool {
		p, err := platforms.Parse(other)
		return err == nil && platforms.Only(own).Match(p)
	})
}
