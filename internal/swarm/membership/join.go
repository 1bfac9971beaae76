package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/containerd/errdefs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// Timeouts of a join.
const (
	joinDial = 5 * time.Second  // for the answer of a manager
	joinWait = 20 * time.Second // for a leader, and again for the session and the Raft group
	joinPoll = time.Second / 2  // between two requests for a certificate
)

// detected is an address that the user has not named.
type detected = netip.Addr

// Join adds this host to the swarm of the token. If it fails, for example because of a wrong token
// or address, nothing is left.
func (n *Node) Join(ctx context.Context, req api.JoinRequest) error {
	return n.do(ctx, func(run context.Context) error { return n.join(run, req) })
}

func (n *Node) join(run context.Context, req api.JoinRequest) error {
	if damage := n.damage.Load(); damage != nil {
		return *damage
	}
	if n.cur.Load() != nil || n.locked.Load() != nil {
		return errAlready
	}
	if req.JoinToken == "" {
		return errs.Invalidf("rpc error: code = InvalidArgument desc = A valid join token is necessary to join this cluster")
	}
	if _, err := pki.ParseToken(req.JoinToken); err != nil {
		return err
	}
	if len(req.RemoteAddrs) == 0 {
		return errs.Invalidf("at least 1 RemoteAddr is required to join")
	}
	avail, err := cluster.ParseAvailability(req.Availability)
	if err != nil {
		return err
	}
	// Choose once with a placeholder, so that invalid addresses are refused before managers are contacted. The
	// default, the local address of the connection, is known only afterwards. Forwarded addresses are accepted here,
	// since only the managers know whether the swarm has the underlay that they need.
	c := n.chooser(true)
	provisional, err := c.choose(req.ListenAddr, req.AdvertiseAddr, req.DataPathAddr, netip.IPv4Unspecified())
	if err != nil {
		return err
	}
	issueReq := dispatch.IssueRequest{Token: req.JoinToken, Availability: avail, JoinID: ident.New()}
	// Tell the manager about an address that this host does not have. The unspecified one is the placeholder.
	for _, a := range []netip.Addr{provisional.Data, provisional.Advertise.Addr()} {
		if !a.IsUnspecified() && !n.cfg.Host.IsLocal(a) {
			issueReq.Forwarded = a
		}
	}
	issued, localAddr, err := n.requestIdentity(run, req.RemoteAddrs, issueReq)
	if err != nil {
		return err
	}
	addrs, err := c.choose(req.ListenAddr, req.AdvertiseAddr, req.DataPathAddr, localAddr)
	if err != nil {
		return err
	}
	m, err := n.saveJoined(issued, addrs)
	if err != nil {
		return withCleanupErr(err, wipe(n.cfg.Dir))
	}
	m.client.Follow(issued)
	if _, err := m.openTunnel(); err != nil {
		m.announceEnd(run, nil, m.client.Leave)
		return withCleanupErr(err, wipe(n.cfg.Dir))
	}
	n.begin(run, m)
	if err := m.awaitSession(run); err != nil {
		m.announceEnd(run, m.manager.Load(), m.client.Leave)
		n.end(m)
		n.cur.Store(nil)
		return errors.Join(err, wipe(n.cfg.Dir))
	}
	return nil
}

// requestIdentity requests a certificate from the managers, and waits for an election if their leader is lost. It also
// returns the local address of the connection.
func (n *Node) requestIdentity(ctx context.Context, managers []string, req dispatch.IssueRequest) (*dispatch.Issued, netip.Addr, error) {
	var mu sync.Mutex
	var from netip.Addr
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		c, err := n.cfg.Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		if ap, perr := netip.ParseAddrPort(c.LocalAddr().String()); perr == nil {
			mu.Lock()
			from = ap.Addr().Unmap()
			mu.Unlock()
		}
		return c, nil
	}
	for deadline := time.Now().Add(joinWait); ; {
		got, again, err := askManagers(ctx, dial, managers, req)
		if !again || time.Now().After(deadline) || poll.Sleep(ctx, joinPoll) != nil {
			mu.Lock()
			defer mu.Unlock()
			return got, from, err
		}
	}
}

// askManagers asks each manager once, until one issues a certificate. again means that the managers only lacked a leader,
// so that a later try may succeed. bestErr is the most informative of their errors.
func askManagers(ctx context.Context, dial clusterport.Dialer, managers []string, req dispatch.IssueRequest) (_ *dispatch.Issued, again bool, bestErr error) {
	for _, addr := range managers {
		addr, err := withPort(addr)
		if err != nil {
			return nil, false, err
		}
		actx, cancel := context.WithTimeout(ctx, joinDial)
		got, err := dispatch.JoinSwarm(actx, dial, addr, req)
		cancel()
		if err == nil {
			return got, false, nil
		}
		if lost, is := errors.AsType[dispatch.LeaderError](err); is {
			again, addr = true, lost.Addr
		}
		if bestErr == nil || errdefs.IsUnavailable(bestErr) { // a refusal says more than a manager that is down
			bestErr = dialError(err, addr)
		}
	}
	return nil, again && errdefs.IsUnavailable(bestErr), bestErr
}

// dialError returns Docker's text for a manager that cannot be reached.
func dialError(err error, addr string) error {
	var op *net.OpError
	var ne net.Error
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &ne) && ne.Timeout():
		return errs.Unavailablef("Timeout was reached before node joined. No manager answers at %s; this node is in no swarm.", addr)
	case errors.As(err, &op) && op.Op == "dial":
		return errs.Unavailablef("rpc error: code = Unavailable desc = connection error: desc = \"transport: Error while dialing %v\"", err)
	}
	return err
}

// withPort adds the default port to a manager's address if it has none.
func withPort(addr string) (string, error) {
	bad := errs.Invalidf("remote address %q must be an address or a host's name, with an optional port", addr)
	host, port, err := splitAddr(addr, bad)
	if err != nil || host == "" {
		return "", bad
	}
	if port == 0 {
		port = DefaultPort
	}
	return net.JoinHostPort(host, strconv.Itoa(int(port))), nil
}

// saveJoined writes the new identity and the state of the node.
func (n *Node) saveJoined(got *dispatch.Issued, addrs addresses) (*member, error) {
	if err := wipe(n.cfg.Dir); err != nil { // left by an interrupted join
		return nil, err
	}
	id, err := pki.NewIdentity(filepath.Join(n.cfg.Dir, dirCerts), got.Root, got.Cert, got.Key)
	if err != nil {
		return nil, err
	}
	if p := id.Peer(); p.NodeID != got.NodeID {
		return nil, fmt.Errorf("the certificate names node %s, the manager %s", p.NodeID, got.NodeID)
	}
	if err := id.Save(nil); err != nil {
		return nil, err
	}
	st := &state{NodeID: got.NodeID, addresses: addrs, Managers: []dispatch.Manager{{Addr: got.Manager}}}
	if got.Underlay {
		st.Tunnel = cluster.TunnelAddr(got.ClusterID, got.NodeID)
	}
	if err := st.save(n.cfg.Dir); err != nil {
		return nil, err
	}
	return n.newMember(st, id)
}

// awaitSession waits until a new node has a session and, if it is a manager, is in the Raft group.
func (m *member) awaitSession(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, joinWait)
	defer cancel()
	for {
		st, session, err := m.snapshot()
		if session.Leader != "" && (m.id.Peer().Role != api.NodeRoleManager || st.Joined != "") {
			return nil
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-m.done:
			return fmt.Errorf("the swarm was left again: %w", orShutdown(err))
		case <-ctx.Done():
			return errs.Unavailablef("Timeout was reached before node joined. %v", err)
		}
	}
}

// withCleanupErr returns err together with an error during cleanup.
func withCleanupErr(err, cleanupErr error) error {
	if cleanupErr == nil {
		return err
	}
	return fmt.Errorf("%w (and cleaning up: %v)", err, cleanupErr)
}
