package dispatch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// Timeouts of calls.
const (
	attachTimeout = 10 * time.Second
	dialBack      = 3 * time.Second // for the connection to a manager that joins; see checkReachable
	staleRetries  = 8               // how often a write is repeated after errs.ErrStale
)

// issue signs a certificate for a new node, which has a join token, or for a known node, which has
// a certificate.
func (s *Server) issue(ctx context.Context, caller clusterport.Caller, in *IssueRequest) (*IssueReply, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &IssueReply{Redirect: leader}, err
	}
	if caller.Zero() || in.Token != "" {
		return s.admit(ctx, in)
	}
	n := s.Store.View().Node(caller.NodeID)
	if n == nil {
		return nil, errs.Deniedf("node %s is not of this swarm (any more)", caller.NodeID)
	}
	return s.sign(ctx, in.CSR, n.ID, CertificateRole(n))
}

// admit creates a node for a host with a join token.
func (s *Server) admit(ctx context.Context, in *IssueRequest) (*IssueReply, error) {
	c := s.Store.View().Cluster()
	if c == nil {
		return nil, ErrNoLeader
	}
	var role swarm.NodeRole
	switch {
	case pki.SameToken(in.Token, c.RootCA.ManagerToken):
		role = swarm.NodeRoleManager
	case pki.SameToken(in.Token, c.RootCA.WorkerToken):
		role = swarm.NodeRoleWorker
	default:
		return nil, errs.Invalidf("A valid join token is necessary to join this cluster")
	}
	avail, err := cluster.ParseAvailability(in.Availability)
	if err != nil {
		return nil, err
	}
	underlay, err := cluster.Underlay(c.Spec)
	if err != nil {
		return nil, err
	}
	// An address that is only forwarded to the host, as by NAT, works only with the WireGuard underlay.
	if in.Forwarded.IsValid() && !underlay {
		return nil, errs.Invalidf("advertise address %s is not an address of this host", in.Forwarded)
	}
	n := &cluster.Node{
		ID:     in.nodeID(),
		Spec:   &swarm.NodeSpec{Annotations: swarm.Annotations{Labels: map[string]string{}}, Role: role, Availability: avail},
		Role:   role,
		Status: cluster.NodeStatus{State: swarm.NodeStateUnknown},
	}
	rep, err := s.sign(ctx, in.CSR, n.ID, role)
	if err != nil {
		return nil, err
	}
	if err := s.createNode(ctx, n); err != nil {
		return nil, err
	}
	s.Log.Info("node joined the swarm", "node", n.ID, "role", role)
	rep.Underlay, rep.Managers = underlay, Managers(s.Store.View())
	return rep, nil
}

// nodeID returns the id for the node that joins. It is a hash, so that a host cannot choose it.
func (r *IssueRequest) nodeID() string {
	if r.JoinID == "" {
		return ident.New()
	}

	sum := sha256.Sum256([]byte(r.JoinID))

	return ident.Base36(sum[:16], ident.Len)
}

// createNode writes the record of a node that joins, unless an earlier request of the same join has done so.
func (s *Server) createNode(ctx context.Context, n *cluster.Node) error {
	err := s.Propose.Propose(ctx, store.Nodes.Create(n))
	if !errdefs.IsAlreadyExists(err) {
		return err
	}

	old := s.Store.View().Node(n.ID)
	if unused := old != nil && old.Description == nil; unused && old.Spec.Role == n.Spec.Role {
		return nil
	}

	return err
}

// Renew signs a new certificate for this manager if it is the leader.
func (s *Server) Renew(ctx context.Context, csr []byte) ([]byte, error) {
	id := s.Identity.Peer().NodeID
	n := s.Store.View().Node(id)
	if s.lead.Load() == nil || n == nil {
		return nil, errs.ErrNotLeader
	}
	rep, err := s.sign(ctx, csr, id, CertificateRole(n))
	if err != nil {
		return nil, err
	}
	return rep.Cert, nil
}

// sign issues a node's certificate with the swarm's root key, or through an external CA.
func (s *Server) sign(ctx context.Context, csr []byte, nodeID string, role swarm.NodeRole) (*IssueReply, error) {
	c := s.Store.View().Cluster()
	if c == nil {
		return nil, ErrNoLeader
	}
	signing, key, crossSigned := c.RootCA.Signing()
	root, err := pki.ParseRoot(signing, key)
	if err != nil {
		return nil, err
	}
	sub := pki.Subject{NodeID: nodeID, Role: role, ClusterID: c.ID}
	var cert []byte
	// Without the root key and without an external CA, pki.First returns the error that says so.
	if external := pki.Externals(c.Spec.CAConfig.ExternalCAs, root, s.Identity); len(external) > 0 || len(key) == 0 {
		cert, err = pki.First(external, func(e *pki.External) ([]byte, error) { return e.Issue(ctx, csr, sub) })
	} else {
		cert, err = root.Issue(csr, sub, time.Now(), c.Spec.CAConfig.NodeCertExpiry)
	}
	if err != nil {
		return nil, err
	}
	return &IssueReply{NodeID: nodeID, ClusterID: c.ID, Cert: append(cert, crossSigned...), Role: role}, nil
}

// join adds a node with a manager's certificate to the Raft group, after it has answered at the
// address that it advertises.
func (s *Server) join(ctx context.Context, caller clusterport.Caller, in *JoinRequest) (*empty, error) {
	l, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &empty{Redirect: leader}, err
	}
	if err := l.checkHolder(ctx, caller.NodeID, in.Run); err != nil {
		return nil, err
	}
	n := s.Store.View().Node(caller.NodeID)
	if n == nil || n.Spec.Role != swarm.NodeRoleManager {
		return nil, errs.Deniedf("node %s is not to be a manager", caller.NodeID)
	}
	if err := cmp.Or(checkAddr(in.Addr), checkReadsFormat(s.Store.View(), in.SupportedFormat)); err != nil {
		return nil, err
	}
	if err := s.checkReachable(ctx, caller.NodeID, in.Addr); err != nil {
		return nil, errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"could not connect to prospective new cluster member using its advertised address: %v", err))
	}
	// The node is recorded as a manager before it gets a vote. Otherwise a demotion at this moment
	// would end its Raft at once, and a group of two would lose its quorum for good.
	record := func() error { return s.recordManager(ctx, caller.NodeID, in.Addr) }
	if err := s.Members.AddVoter(ctx, caller.NodeID, in.Addr, record); err != nil {
		return nil, err
	}
	return &empty{}, record() // again for an existing member, which may have a new address
}

// recordManager records the address of a node in the Raft group, unless the node has been demoted.
func (s *Server) recordManager(ctx context.Context, nodeID, addr string) error {
	var demotedErr error
	err := s.editNode(ctx, nodeID, func(n *cluster.Node) bool {
		if n.Spec.Role != swarm.NodeRoleManager {
			demotedErr = errs.Deniedf("node %s is not to be a manager", nodeID)
			return false
		}
		if n.Manager != nil && n.Manager.Addr == addr {
			return false
		}
		n.Manager = &cluster.Manager{RaftID: n.ID, Addr: addr}
		return true
	})
	return cmp.Or(err, demotedErr)
}

// checkAddr refuses addresses that managers cannot have.
func checkAddr(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) == nil || net.ParseIP(host).IsUnspecified() {
		return errs.Invalidf("%q is not a valid address for a manager", addr)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return errs.Invalidf("%q is not a valid address for a manager", addr)
	}
	return nil
}

// checkReachable checks that the node answers at addr. A voter that cannot be reached could cost
// the group its quorum.
func (s *Server) checkReachable(ctx context.Context, nodeID, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, dialBack)
	defer cancel()
	raw, err := s.Dial(ctx, addr)
	if err != nil {
		return err
	}
	defer raw.Close()
	return tls.Client(raw, s.Identity.ClientTLS(pki.ProtoRaft, nodeID)).HandshakeContext(ctx)
}

// leave removes a node from the Raft group and marks it down. It returns when no other node sends
// connections to its tasks.
func (s *Server) leave(ctx context.Context, caller clusterport.Caller, in *leaveRequest) (*empty, error) {
	l, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &empty{Redirect: leader}, err
	}
	if err := l.checkHolder(ctx, caller.NodeID, in.Run); err != nil {
		return nil, err
	}
	n := s.Store.View().Node(caller.NodeID)
	if n == nil {
		return &empty{}, nil
	}
	if n.Manager != nil {
		if err := s.Members.RemoveServer(ctx, caller.NodeID); err != nil {
			return nil, err
		}
		ctx = context.WithoutCancel(ctx) // the node may already have left, and must be demoted in any case
	}
	return &empty{}, s.drainNode(ctx, l, caller.NodeID, messageLeft, func(n *cluster.Node) {
		n.Manager = nil
		if n.Spec.Role != swarm.NodeRoleWorker {
			spec := *n.Spec
			spec.Role = swarm.NodeRoleWorker
			n.Spec = &spec
		}
	})
}

// halt marks a node down because its host shuts down. It returns as leave does.
func (s *Server) halt(ctx context.Context, caller clusterport.Caller, in *leaveRequest) (*empty, error) {
	l, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &empty{Redirect: leader}, err
	}
	if err := l.checkHolder(ctx, caller.NodeID, in.Run); err != nil {
		return nil, err
	}
	return &empty{}, s.drainNode(ctx, l, caller.NodeID, messageHalted, func(*cluster.Node) {})
}

// drainNode marks a node down that is about to stop its tasks. It returns when no other node sends
// connections to them, or after leaveTime.
func (s *Server) drainNode(ctx context.Context, l *lead, id, reason string, edit func(*cluster.Node)) error {
	h := &hold{gone: make(chan struct{})}
	for _, t := range s.Store.View().TasksOn(id) {
		if t.Status.Serving {
			h.tasks, h.networks = append(h.tasks, t.ID), append(h.networks, balancedNetworks(t)...)
		}
	}
	err := s.editNode(ctx, id, func(n *cluster.Node) bool {
		n.Status.State, n.Status.Message, n.Status.Since = swarm.NodeStateDown, reason, time.Now()
		edit(n)
		return true
	})
	if err != nil {
		return err
	}
	err = l.do(ctx, func() {
		now := time.Now()
		if li := l.nodes[id]; li != nil {
			l.markDown(id, li, reason, now)
			li.leaves = now.Add(leaveTime)
		}
		l.pass()
		h.pass, h.until = l.plan.Pass(), now.Add(leaveTime)
		l.holding = append(l.holding, h)
		l.checkBy(h.until)
		l.releaseHolds(now)
	})
	if err != nil {
		return err
	}
	select {
	case <-h.gone:
	case <-l.done: // the next leader reads from the log that the node is down
	case <-ctx.Done():
	}
	return nil
}

// editNode changes the record of a node. It tries again if the record was changed meanwhile.
func (s *Server) editNode(ctx context.Context, id string, edit nodeEdit) error {
	for i := 0; ; i++ {
		old := s.Store.View().Node(id)
		if old == nil {
			return errs.NotFoundf("node %s not found", id)
		}
		n := *old
		if !edit(&n) {
			return nil
		}
		err := s.Propose.Propose(ctx, store.Nodes.Update(&n))
		if !errors.Is(err, errs.ErrStale) || i == staleRetries {
			return err
		}
	}
}

// attach connects a container that is not part of a service to an attachable network.
func (s *Server) attach(ctx context.Context, caller clusterport.Caller, in *AttachRequest) (*AttachReply, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &AttachReply{Redirect: leader}, err
	}
	v := s.Store.View()
	n := v.Network(in.Network)
	if n == nil {
		n = v.NetworkByName(in.Network)
	}
	switch {
	case n == nil || n.PendingDelete:
		return nil, errs.NotFoundf("network %s not found", in.Network)
	case !n.Spec.Attachable:
		return nil, errs.Deniedf("network %s not manually attachable", in.Network)
	case len(in.ContainerID) > 128:
		return nil, errs.Invalidf("a container's id of %d bytes", len(in.ContainerID))
	}
	for _, t := range v.TasksIn(n.ID) { // from an earlier call whose answer was lost
		if t.Attach != nil && t.NodeID == caller.NodeID && t.Attach.ContainerID == in.ContainerID {
			if err := s.deleteAttachment(ctx, caller.NodeID, t.ID); err != nil {
				return nil, err
			}
		}
	}
	if countAttachments(s.Store.View(), caller.NodeID) >= maxAttachments {
		return nil, errdefs.ErrResourceExhausted.WithMessage(fmt.Sprintf("node %s has %d containers in attachable networks, "+
			"and may not have more", caller.NodeID, maxAttachments))
	}
	t := &cluster.Task{
		ID: ident.New(), NodeID: caller.NodeID, Desired: cluster.StateRunning,
		Attach: &cluster.Attach{NetworkID: n.ID, ContainerID: in.ContainerID, Wanted: in.Addr, Names: in.Names},
		Status: cluster.Status{State: cluster.StateNew, At: time.Now(), Message: "created"},
	}
	if err := s.Propose.Propose(ctx, store.CreateTask(t)); err != nil {
		return nil, err
	}
	rep, err := s.awaitAttachment(ctx, t.ID, n)
	if err != nil {
		return nil, errors.Join(err, s.deleteAttachment(context.WithoutCancel(ctx), caller.NodeID, t.ID))
	}
	return rep, nil
}

// maxAttachments limits the containers of a node that are attached with Attach. Each of them is in
// the log and is sent to all nodes of its network.
const maxAttachments = 1000

func countAttachments(v store.View, node string) (n int) {
	for _, t := range v.TasksOn(node) {
		if t.Attach != nil {
			n++
		}
	}
	return n
}

// awaitAttachment waits until the task of an attachment has its network and, in an overlay network, its address, and
// then marks the task as running. If there is no free address, it fails at once, whereas tasks of services wait.
func (s *Server) awaitAttachment(ctx context.Context, taskID string, n *cluster.Network) (*AttachReply, error) {
	ctx, cancel := context.WithTimeout(ctx, attachTimeout)
	defer cancel()
	changed, stop := s.Store.Watch(store.KindTask)
	defer stop()
	for {
		t := s.Store.View().Task(taskID)
		switch {
		case t == nil:
			return nil, errs.NotFoundf("the attachment was removed")
		case t.Status.State.Terminal():
			return nil, errs.Unavailablef("network %s: %s", n.Spec.Name, t.Status.Err)
		case t.Status.State == cluster.StateNew && t.Status.Err != "":
			return nil, errs.Conflictf("%s", t.Status.Err)
		case len(t.Networks) == 1 && (t.Networks[0].Addr.IsValid() || !n.Overlay()):
			st := cluster.Status{State: cluster.StateRunning, At: time.Now(), Message: "attached", ContainerID: t.Attach.ContainerID, Serving: true}
			if err := s.Propose.Propose(ctx, store.SetStatus(t.ID, st)); err != nil {
				return nil, err
			}
			return &AttachReply{TaskID: t.ID, NetworkID: n.ID, Addr: t.Networks[0].Addr}, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, errs.Unavailablef("network %s: no address within %v", n.Spec.Name, attachTimeout)
		}
	}
}

// detach deletes the attachment of a container.
func (s *Server) detach(ctx context.Context, caller clusterport.Caller, in *detachRequest) (*empty, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &empty{Redirect: leader}, err
	}
	return &empty{}, s.deleteAttachment(ctx, caller.NodeID, in.TaskID)
}

// deleteAttachment deletes an attachment of a node, if it exists.
func (s *Server) deleteAttachment(ctx context.Context, nodeID, taskID string) error {
	for i := 0; ; i++ {
		t := s.Store.View().Task(taskID)
		if t == nil {
			return nil
		}
		if t.NodeID != nodeID || t.Attach == nil {
			return errs.Deniedf("task %s is no attachment of node %s", taskID, nodeID)
		}
		err := s.Propose.Propose(ctx, store.DeleteTask(t))
		if !errors.Is(err, errs.ErrStale) || i == staleRetries {
			return err
		}
	}
}

// forward handles a call of package control from a follower.
func (s *Server) forward(ctx context.Context, _ clusterport.Caller, in *forwardRequest) (*forwardReply, error) {
	_, leader, err := s.leading()
	if err != nil || leader != "" {
		return &forwardReply{Redirect: leader, Err: clusterport.ToWire(err)}, nil
	}
	b, err := s.Control(ctx, in.Method, in.Body)
	return &forwardReply{Body: b, Err: clusterport.ToWire(err)}, nil
}

// HasLeader reports whether the manager at addr leads or follows a leader. It forwards a call without a name, which a
// follower redirects and a leader does not know.
func (s *Server) HasLeader(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	rep := new(forwardReply)
	err := s.peers.Call(ctx, addr, "Forward", &forwardRequest{}, rep)
	return err == nil && (rep.Redirect != "" || errdefs.IsNotImplemented(clusterport.FromWire(rep.Err)))
}

// electionWait limits how long a call waits for a leader. electionPoll is the interval of the
// checks.
const (
	electionWait = 4 * time.Second
	electionPoll = 25 * time.Millisecond
)

// Forward sends a call of package control to the leader. It waits for a leader up to electionWait
// and then returns ErrNoLeader. A write is not repeated if the leader is lost before it answers,
// because the write may have succeeded.
func (s *Server) Forward(ctx context.Context, name string, writes bool, body []byte) ([]byte, error) {
	deadline := time.Now().Add(electionWait)
	for {
		// The call is repeated if it only reads and the leader was lost, if the manager does not lead any more, or if no
		// leader could be reached.
		out, err := s.forwardOnce(ctx, name, body)
		switch demoted := s.Identity.Peer().Role != swarm.NodeRoleManager; {
		case err == nil:
			return out, nil
		case writes && errors.Is(err, errLeaderLost) && demoted:
			return nil, errs.Unavailablef("this node stopped being a manager before the leader answered; the write may have been made")
		case writes && errors.Is(err, errLeaderLost):
			return nil, errs.Unavailablef("rpc error: code = Unavailable desc = %v; the write may have been made", errLeaderLost)
		case demoted && !isFinal(err):
			return nil, errs.ErrDemoted // a demoted manager closes its connections, and does not learn of a new leader
		case errors.Is(err, errLeaderLost), errors.Is(err, errs.ErrNotLeader), errdefs.IsUnavailable(err) && !isFinal(err):
		default:
			return nil, err
		}
		if time.Now().After(deadline) {
			return nil, ErrNoLeader
		}
		select {
		case <-time.After(electionPoll):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// errLeaderLost means that the leader was lost during a call.
var errLeaderLost = errors.New("the leader was lost before it answered")

// finalError is an error from the leader itself, not from the attempt to reach it.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

func isFinal(err error) bool {
	var f finalError
	return errors.As(err, &f)
}

// forwardOnce sends a call to the current leader.
func (s *Server) forwardOnce(ctx context.Context, name string, body []byte) ([]byte, error) {
	l, addr, err := s.leading()
	if err != nil {
		return nil, err
	}
	if l != nil {
		out, err := s.Control(ctx, name, body)
		if err != nil && !errors.Is(err, errs.ErrNotLeader) {
			err = finalError{err}
		}
		return out, err
	}
	ctx, stop := s.whileLeads(ctx, addr)
	defer stop()
	rep := new(forwardReply)
	err = s.peers.Call(ctx, addr, "Forward", &forwardRequest{Method: name, Body: body}, rep)
	switch {
	case errors.Is(context.Cause(ctx), errLeaderLost), errors.Is(err, clusterport.ErrBroken):
		return nil, errLeaderLost
	case errdefs.IsPermissionDenied(err):
		return nil, finalError{errs.ErrDemoted} // this node's worker certificate is about to arrive
	case err != nil:
		return nil, err
	case rep.Redirect != "":
		return nil, errs.ErrNotLeader
	case rep.Err != nil && rep.Err.Text == ErrNoLeader.Error():
		return nil, ErrNoLeader
	case rep.Err != nil:
		if err := clusterport.FromWire(rep.Err); errors.Is(err, errs.ErrNotLeader) {
			return nil, err
		}
		return nil, finalError{clusterport.FromWire(rep.Err)}
	}
	return rep.Body, nil
}

// whileLeads returns a context that ends with errLeaderLost when the manager at addr stops
// leading. A host without power never answers, and the call would wait for its timeout.
func (s *Server) whileLeads(ctx context.Context, addr string) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	poll := time.AfterFunc(electionPoll, func() { // most calls have ended by then
		for ctx.Err() == nil {
			if _, current := s.Leader(); current != addr {
				cancel(errLeaderLost)
			}
			select {
			case <-ctx.Done():
			case <-time.After(electionPoll):
			}
		}
	})
	return ctx, func() {
		poll.Stop()
		cancel(nil)
	}
}
