package cluster

import (
	"cmp"
	"strings"
	"time"
)

// Problem is something that is wrong with a service, a node or the swarm, in words for its operator.
type Problem struct {
	Kind string // see docs/reference/problems.md
	// Name is that of the service, the node, the backup target or the receiver.
	Name      string
	ServiceID string `json:",omitempty"`
	Stack     string `json:",omitempty"`
	NodeID    string `json:",omitempty"`
	// About tells apart the problems of one kind and subject, such as two ports of a node.
	About  string `json:",omitempty"`
	Title  string
	Reason string
	Advice string // what to do
	Since  time.Time
}

// Key identifies a problem for as long as it lasts.
func (p *Problem) Key() string {
	return strings.TrimSuffix(p.Kind+"/"+cmp.Or(p.ServiceID, p.NodeID, p.Name)+"/"+p.About, "/")
}
