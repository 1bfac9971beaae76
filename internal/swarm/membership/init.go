package membership

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// foundWait limits how long a new swarm may take to elect its leader.
const foundWait = 20 * time.Second

// Init creates a swarm with this host as its first manager. With ForceNewCluster it makes this
// manager the only one of its current swarm.
func (n *Node) Init(ctx context.Context, req api.InitRequest) (nodeID string, err error) {
	err = n.do(ctx, func(run context.Context) error {
		nodeID, err = n.init(run, req)
		return err
	})
	return nodeID, err
}

func (n *Node) init(run context.Context, req api.InitRequest) (string, error) {
	if damage := n.damage.Load(); damage != nil {
		return "", *damage
	}
	if n.locked.Load() != nil {
		if req.ForceNewCluster {
			return "", errLocked
		}
		return "", errAlready
	}
	cur := n.cur.Load()
	if cur != nil && !req.ForceNewCluster {
		return "", errAlready
	}
	if err := labels.Check(labels.Swarm, req.Spec.Labels, nil); err != nil {
		return "", err
	}
	underlay, err := cluster.Underlay(&req.Spec)
	if err != nil {
		return "", err
	}
	addrs, err := n.chooser(underlay).choose(req.ListenAddr, req.AdvertiseAddr, req.DataPathAddr, defaultForTakeOver(cur, req))
	if err != nil {
		return "", err
	}
	if cur != nil {
		return n.takeOver(run, cur, addrs)
	}
	if req.AutoLockManagers {
		req.Spec.EncryptionConfig.AutoLockManagers = true
	}
	if p := req.DataPathPort; p != 0 && (p < 1024 || p > 49151) {
		return "", errs.Invalidf("Datapath port number is not in valid range (1024-49151) : %d", p)
	}
	m, err := n.createSwarm(req, addrs)
	if err != nil {
		return "", err
	}
	return n.startFirstManager(run, m)
}

// startFirstManager starts the first manager of a swarm. If that fails, it removes everything.
func (n *Node) startFirstManager(run context.Context, m *member) (string, error) {
	n.begin(run, m)
	if err := n.awaitFirstEntry(run, m); err != nil {
		n.end(m)
		n.cur.Store(nil)
		return "", withCleanupErr(err, wipe(n.cfg.Dir))
	}
	m.saveState()
	return m.id.Peer().NodeID, nil
}

// defaultForTakeOver returns the address that a manager advertises now, which it keeps with ForceNewCluster unless req
// names another. It is zero if cur is nil or req names one.
func defaultForTakeOver(cur *member, req api.InitRequest) (a detected) {
	if cur != nil && req.AdvertiseAddr == "" {
		st, _, _ := cur.snapshot()
		a = st.Advertise.Addr()
	}
	return a
}

// chooser returns a chooser for this host. forwarded accepts addresses that are only forwarded to it.
func (n *Node) chooser(forwarded bool) chooser {
	return chooser{host: n.cfg.Host, advertise: n.cfg.DefaultAdvertise, forwarded: forwarded}
}

// createSwarm creates the root CA, the identity of this node and the first log entry. It only
// writes the certificates to disk.
func (n *Node) createSwarm(req api.InitRequest, addrs addresses) (*member, error) {
	now := time.Now()
	root, err := pki.NewRoot(now)
	if err != nil {
		return nil, err
	}
	rootKey, err := root.KeyPEM()
	if err != nil {
		return nil, err
	}
	st := &state{NodeID: ident.New(), addresses: addrs}
	addr := addrs.Advertise.String()
	st.Managers = []dispatch.Manager{{NodeID: st.NodeID, Addr: addr}}
	desc := n.cfg.Describe()
	subnets, err := n.cfg.HostSubnets()
	if err != nil {
		return nil, fmt.Errorf("routes of this host: %w", err)
	}
	f := control.Founding{
		ClusterID: ident.New(), NodeID: st.NodeID, Addr: addr, Availability: req.Availability,
		Description: &desc, Spec: req.Spec, Request: req, HostSubnets: subnets, Ingress: ingressSubnet(n.cfg.Host, req, subnets...),
		RootCA: cluster.RootCA{Cert: root.CertPEM(), Key: rootKey, WorkerToken: pki.NewToken(root), ManagerToken: pki.NewToken(root)},
	}
	f.UnlockKey = control.NewUnlockKey(&f.Spec, nil, false) // nil without autolock
	entry, err := control.Bootstrap(f)
	if err != nil {
		return nil, initError(err)
	}
	lis, err := n.cfg.Listen(addrs.Listen.String())
	if err != nil {
		return nil, errs.Unavailablef("cluster port: %v", err)
	}
	m, err := n.newFounder(st, root, f)
	if err != nil {
		return nil, withCleanupErr(err, lis.Close())
	}
	m.boot = &boot{lis: lis, entry: entry, founded: make(chan struct{})}
	return m, nil
}

// newFounder creates the member that founds or restores a swarm. It deletes the files of any earlier membership, issues
// and saves a manager's certificate, and opens the tunnel if the swarm has an underlay.
func (n *Node) newFounder(st *state, root *pki.Root, f control.Founding) (*member, error) {
	if err := wipe(n.cfg.Dir); err != nil { // left by an interrupted init
		return nil, err
	}
	csr, key, err := pki.NewRequest()
	if err != nil {
		return nil, err
	}
	sub := pki.Subject{NodeID: st.NodeID, Role: api.NodeRoleManager, ClusterID: f.ClusterID}
	cert, err := root.Issue(csr, sub, time.Now(), f.Spec.CAConfig.NodeCertExpiry)
	if err != nil {
		return nil, err
	}
	id, err := pki.NewIdentity(filepath.Join(n.cfg.Dir, dirCerts), root, cert, key)
	if err != nil {
		return nil, err
	}
	if err := id.Save(f.UnlockKey); err != nil {
		return nil, err
	}
	if on, _ := cluster.Underlay(&f.Spec); on { // Underlay was checked before
		st.Tunnel = cluster.TunnelAddr(f.ClusterID, st.NodeID)
	}
	m, err := n.newMember(st, id)
	if err != nil {
		return nil, err
	}
	if _, err := m.openTunnel(); err != nil {
		return nil, withCleanupErr(err, wipe(n.cfg.Dir))
	}
	return m, nil
}

// initError returns an error in the words of Docker's init, which creates a swarm first and then
// updates its settings.
func initError(err error) error {
	if errdefs.IsInvalidArgument(err) && strings.HasPrefix(err.Error(), "rpc error:") {
		return errs.Invalidf("error updating cluster settings: %v", err)
	}
	return err
}

// awaitFirstEntry waits for the first log entry of the new swarm.
func (n *Node) awaitFirstEntry(run context.Context, m *member) error {
	timer := time.NewTimer(foundWait)
	defer timer.Stop()
	select {
	case <-m.boot.founded:
		return nil
	case <-m.done:
		_, _, err := m.snapshot()
		return fmt.Errorf("the swarm could not be made: %w", orShutdown(err))
	case <-timer.C:
		_, _, err := m.snapshot()
		return errs.Unavailablef("the swarm could not be made within %v: %v", foundWait, err)
	case <-run.Done():
		return errShuttingDown
	}
}

func orShutdown(err error) error {
	if err == nil {
		return errShuttingDown
	}
	return err
}

// takeOver makes this manager the only one of its swarm.
func (n *Node) takeOver(run context.Context, cur *member, addrs addresses) (string, error) {
	if cur.id.Peer().Role != api.NodeRoleManager {
		return "", errWorker
	}
	n.end(cur)
	st, _, _ := cur.snapshot()
	st.addresses, st.Refused = addrs, "" // there is no other manager that could refuse it
	st.replaceManagers()
	if err := st.save(n.cfg.Dir); err != nil {
		return "", err
	}
	m, err := n.resume(&st, cur.id.Lock())
	if err != nil {
		return "", err
	}
	m.gossip.Inherit(cur.gossip)
	m.agent.dead = cur.agent.dead // needs no lock: the old agent has stopped, and the new one has not started
	m.forceNewCluster = true
	m.boot = &boot{founded: make(chan struct{})}
	n.begin(run, m)
	if err := n.awaitFirstEntry(run, m); err != nil {
		if damaged := new(raftlog.DamagedError); errors.As(err, &damaged) {
			err = withRepairHint(n.cfg.Dir, damaged)
			m.failure.Store(&err)
		}
		return "", err
	}
	m.saveState()
	return st.NodeID, nil
}
