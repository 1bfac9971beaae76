package dispatch

import (
	"time"

	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// table lists the calls that the cluster port accepts.
//
// The rates allow for the busiest minute of a node and protect the Raft log, to which the calls of
// all nodes are written.
func (s *Server) table() []*clusterport.Call {
	const kb = 1 << 10
	often, seldom := inbound.Rate{PerSecond: 100, Burst: 2000}, inbound.Rate{PerSecond: 20, Burst: 200}
	bulk := inbound.Rate{PerSecond: 500, Burst: 10_000} // a gateway that starts reads all certificates
	return []*clusterport.Call{
		{Name: "Issue", Access: clusterport.AnyHost, Message: 8 * kb, Field: 4 * kb, Pace: seldom, Within: 15 * time.Second,
			Writes: true, Do: clusterport.Unary(s.issueAndWarn)},
		{Name: "Session", Access: clusterport.Nodes, Message: 128 * kb, Field: maxText, Count: 4096, Pace: often, Within: helloTimeout, Writes: true, Do: clusterport.Stream(s.serveSession)},
		{Name: "Reverse", Access: clusterport.Nodes, Message: 128 * kb, Field: 128 * kb, Within: openTimeout, Do: clusterport.Stream(s.serveReverse)},
		{Name: "Relay", Access: clusterport.Nodes, Message: 64 * kb, Field: 34 * kb, Within: openTimeout, Do: clusterport.Stream(s.serveRelay)},
		{Name: "Attach", Access: clusterport.Nodes, Message: 8 * kb, Field: 253, Count: 256, Pace: seldom, Within: 30 * time.Second, Writes: true, Do: clusterport.Unary(s.attach)},
		{Name: "Detach", Access: clusterport.Nodes, Message: kb, Field: 253, Pace: often, Within: 30 * time.Second, Writes: true, Do: clusterport.Unary(s.detach)},
		{Name: "Secret", Access: clusterport.Nodes, Message: kb, Field: 64, Pace: often, Within: 30 * time.Second, Do: clusterport.Unary(s.secret)},
		{Name: "Storage", Access: clusterport.Nodes, Message: 80 * kb, Field: 64 * kb, Pace: bulk, Within: 30 * time.Second, Writes: true, Do: clusterport.Unary(s.storage)},
		{Name: "Volumes", Access: clusterport.Nodes, Message: 2048 * kb, Field: 4 * kb, Count: nodeapi.MaxReportedVolumes,
			Pace: seldom, Within: 30 * time.Second, Writes: true, Do: clusterport.Unary(s.volumes)},
		{Name: "Databases", Access: clusterport.Nodes, Message: 1024 * kb, Field: 4 * kb, Count: nodeapi.MaxReportedDatabases,
			Pace: seldom, Within: 30 * time.Second, Writes: true, Do: clusterport.Unary(s.databases)},
		{Name: "Images", Access: clusterport.Nodes, Message: 128 * kb, Field: kb, Count: nodeapi.MaxImageRefs, Pace: often,
			Within: 30 * time.Second, Do: clusterport.Unary(s.images)},
		{Name: "Leave", Access: clusterport.Nodes, Message: kb, Field: 64, Pace: seldom, Within: time.Minute, Writes: true, Do: clusterport.Unary(s.leave)},
		{Name: "Halt", Access: clusterport.Nodes, Message: kb, Field: 64, Pace: seldom, Within: time.Minute, Writes: true, Do: clusterport.Unary(s.halt)},
		{Name: "Join", Access: clusterport.Managers, Message: kb, Field: 253, Pace: seldom, Within: time.Minute, Writes: true, Do: clusterport.Unary(s.join)},
		// The caller is unlisted if it was made by a restore.
		{Name: "Replaced", Access: clusterport.Managers, Unlisted: true, Message: kb, Field: 253, Pace: seldom, Within: dialBack,
			Do: clusterport.Unary(s.replaced)},
		{Name: "Upgraded", Access: clusterport.Managers, Unlisted: true, Message: kb, Field: 64, Pace: seldom, Within: answerTimeout,
			Do: clusterport.Unary(s.upgraded)},
		{Name: "Forward", Access: clusterport.Managers, Message: maxForward + kb, Field: maxForward, Within: 5 * time.Minute, Writes: true, Do: clusterport.Unary(s.forward)},
		{Name: "Watch", Access: clusterport.Managers, Message: 64 * kb, Field: 32 * kb, Within: openTimeout, Do: clusterport.Stream(s.serveWatch)},
		{Name: "Connect", Access: clusterport.Managers, Message: 64 * kb, Field: 34 * kb, Within: openTimeout, Do: clusterport.Stream(s.serveConnect)},
	}
}

// maxForward limits the body of a forwarded call of package control.
const maxForward = 4 << 20
