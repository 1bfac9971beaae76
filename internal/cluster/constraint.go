package cluster

import (
	"net/netip"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

// Constraint is a placement constraint: an attribute of a node must have, or must not have, a
// value.
type Constraint struct {
	Key   string
	Not   bool // "!=" instead of "=="
	Value string
}

var (
	constraintKey = regexp.MustCompile(`^(?i)[a-z_][a-z0-9\-_.]+$`)
	// Characters that may become operators (<, >, ~) are not allowed in values.
	constraintValue = regexp.MustCompile(`^(?i)[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+$`)
)

// ParseConstraints parses placement constraints such as "node.role == manager". Errors are
// errdefs.ErrInvalidArgument with Docker's texts.
func ParseConstraints(exprs []string) ([]Constraint, error) {
	var out []Constraint
	for _, e := range exprs {
		key, value, found := strings.Cut(e, "==")
		not := false
		if !found {
			key, value, found = strings.Cut(e, "!=")
			not = true
		}
		if !found {
			return nil, errs.Invalidf("constraint expected one operator from ==, !=")
		}
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		if !constraintKey.MatchString(key) {
			return nil, errs.Invalidf("key '%s' is invalid", key)
		}
		if !constraintValue.MatchString(value) {
			return nil, errs.Invalidf("value '%s' is invalid", value)
		}
		out = append(out, Constraint{Key: key, Not: not, Value: value})
	}
	return out, nil
}

// Match reports whether the node meets the constraint. Keys and values are case-insensitive,
// except names of labels. Missing attributes are empty. Unknown keys match no node.
func (c Constraint) Match(n *Node) bool {
	if strings.EqualFold(c.Key, "node.ip") {
		return c.matchIP(n.Status.Addr)
	}
	fact, known := nodeFact(n, c.Key)
	return known && strings.EqualFold(fact, c.Value) != c.Not
}

// MatchAll reports whether the node meets all constraints.
func MatchAll(cs []Constraint, n *Node) bool {
	for _, c := range cs {
		if !c.Match(n) {
			return false
		}
	}
	return true
}

// OfOneNode reports whether the attribute is different for every node (its id, name or address).
func (c Constraint) OfOneNode() bool {
	switch strings.ToLower(c.Key) {
	case "node.id", "node.hostname", "node.ip":
		return true
	}
	return false
}

// matchIP matches a node's address, with or without a port, against c.Value, which is an address or a CIDR prefix. If
// either is not valid, it reports false, also for "!=".
func (c Constraint) matchIP(addr string) bool {
	ip, err := netip.ParseAddr(addr)
	if err != nil {
		ap, err := netip.ParseAddrPort(addr)
		if err != nil {
			return false
		}
		ip = ap.Addr()
	}
	ip = ip.Unmap()
	if want, err := netip.ParseAddr(c.Value); err == nil {
		return (want.Unmap() == ip) != c.Not
	}
	if want, err := netip.ParsePrefix(c.Value); err == nil {
		return want.Contains(ip) != c.Not
	}
	return false
}

// NodeFact returns the value of a constraint's key for a node, such as node.labels.zone. It is
// empty if the node lacks the attribute.
func NodeFact(n *Node, key string) string {
	fact, _ := nodeFact(n, key)
	return fact
}

// nodeFact is NodeFact that also reports whether key names an attribute of nodes at all.
func nodeFact(n *Node, key string) (fact string, known bool) {
	switch strings.ToLower(key) {
	case "node.id":
		return n.ID, true
	case "node.role":
		return string(n.Role), true
	case "node.hostname", "node.platform.os", "node.platform.arch":
		return describedFact(n, strings.ToLower(key)), true
	}
	if label, ok := cutFold(key, "node.labels."); ok {
		if n.Spec == nil {
			return "", true
		}
		return n.Spec.Labels[label], true
	}
	if label, ok := cutFold(key, "engine.labels."); ok {
		if n.Description == nil {
			return "", true
		}
		return n.Description.Engine.Labels[label], true
	}
	return "", false
}

// describedFact returns an attribute from the description that the node has reported. key is in lower case.
func describedFact(n *Node, key string) string {
	if n.Description == nil {
		return ""
	}
	switch key {
	case "node.hostname":
		return n.Description.Hostname
	case "node.platform.os":
		return n.Description.Platform.OS
	}
	return n.Description.Platform.Architecture
}

// cutFold is a case-insensitive strings.CutPrefix that needs a non-empty rest. Without a match it returns "".
func cutFold(s, prefix string) (string, bool) {
	if len(s) > len(prefix) && strings.EqualFold(s[:len(prefix)], prefix) {
		return s[len(prefix):], true
	}
	return "", false
}
