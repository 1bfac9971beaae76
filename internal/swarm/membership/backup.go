package membership

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/migrations"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// A backup consists of a magic number, the length of a backupNote as a varint, the note as JSON, and a
// snapshot. The snapshot contains the whole state, including the key of the root CA and the
// contents of secrets, so backups must be encrypted. The command line does that.
const (
	backupMagic = "skep-backup\x01"
	maxNote     = 4 << 10
	maxBackup   = 2 << 30
)

// backupNote describes a backup.
type backupNote struct {
	Node string // the manager that made it
	Made time.Time
}

// Backup writes the current state of the swarm. It does not block other work.
func (n *Node) Backup(ctx context.Context, w io.Writer) error {
	mgr, err := n.manager()
	// A manager part that exists but is unusable can still make a backup, unless its log has lost entries.
	if m := n.cur.Load(); err != nil && m != nil && m.manager.Load() != nil {
		if mgr = m.manager.Load(); mgr.raft.MissingEntries() == nil {
			err = nil // this manager is not running, but its state can be read
		}
	}
	if err != nil {
		return err
	}
	return mgr.writeState(ctx, w)
}

func (mgr *manager) writeState(ctx context.Context, w io.Writer) error {
	state, err := mgr.control.Swarm.Backup(ctx)
	if err != nil {
		return err
	}
	b, err := json.Marshal(backupNote{Node: mgr.m.id.Peer().NodeID, Made: time.Now().UTC()})
	if err != nil {
		return err
	}
	head := binary.AppendUvarint([]byte(backupMagic), uint64(len(b)))
	if _, err := w.Write(append(head, b...)); err != nil {
		return err
	}
	return state.Write(w)
}

// readState returns the state in a backup.
func readState(r io.Reader) (*store.Store, error) {
	st, _, err := readBackup(r)
	return st, err
}

// readBackup reads a backup into a new store, and converts the state of an earlier release. The input is not trusted: a
// damaged or foreign one is an error.
func readBackup(r io.Reader) (*store.Store, backupNote, error) {
	bad := func(err error) (*store.Store, backupNote, error) {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = errors.New("it is cut off")
		}
		return nil, backupNote{}, errs.Invalidf("the backup cannot be restored: %v", err)
	}
	in := &io.LimitedReader{R: r, N: maxBackup}
	br := bufio.NewReader(in)
	magic := make([]byte, len(backupMagic))
	if _, err := io.ReadFull(br, magic); err != nil || string(magic) != backupMagic {
		return bad(errors.New("it is not a backup of a swarm, or it is from a newer skep"))
	}
	size, err := binary.ReadUvarint(br)
	if err != nil || size > maxNote {
		return bad(errors.New("its beginning is damaged"))
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(br, b); err != nil {
		return bad(io.ErrUnexpectedEOF)
	}
	var note backupNote
	if err := json.Unmarshal(b, &note); err != nil {
		return bad(err)
	}
	st := store.New()
	if err := st.Restore(br); err != nil {
		if in.N <= 0 {
			err = fmt.Errorf("it has more than %d GB", maxBackup>>30)
		}
		return bad(err)
	}
	if err := checkComplete(st.View()); err != nil {
		return bad(err)
	}
	if err := migrations.Apply(st, note.Made); err != nil {
		return bad(err)
	}
	return st, note, nil
}

// checkComplete returns an error if a state lacks something that managers rely on.
func checkComplete(v store.View) error {
	c := v.Cluster()
	if c == nil || c.ID == "" || c.Spec == nil {
		return errors.New("there is no swarm in it")
	}
	for _, n := range v.Nodes() {
		if n.Spec == nil {
			return fmt.Errorf("node %s has no spec", n.ID)
		}
	}
	for _, s := range store.Services.List(v) {
		if s.Spec == nil {
			return fmt.Errorf("service %s has no spec", s.ID)
		}
	}
	for _, n := range store.Networks.List(v) {
		if n.Spec == nil {
			return fmt.Errorf("network %s has no spec", n.ID)
		}
	}
	for _, s := range store.Secrets.List(v) {
		if s.Spec == nil {
			return fmt.Errorf("secret %s has no spec", s.ID)
		}
	}
	for _, s := range store.Configs.List(v) {
		if s.Spec == nil {
			return fmt.Errorf("config %s has no spec", s.ID)
		}
	}
	return nil
}

// Restore creates a swarm from a backup, with this host as its only manager. It only uses the
// addresses in req. Other nodes reconnect if they find a manager at an address that they know.
// The swarm takes over the backup targets that the state owns.
func (n *Node) Restore(ctx context.Context, r io.Reader, req api.InitRequest) (nodeID string, err error) {
	if err := n.checkNoSwarm(); err != nil { // before reading a large backup
		return "", err
	}
	st, note, err := readBackup(r)
	if err != nil {
		return "", err
	}
	return restoreWithNodes(ctx, n, st, note, req)
}

// restoreWithNodes makes n the manager of a restored swarm, which keeps its nodes and takes over its backup targets.
func restoreWithNodes(ctx context.Context, n *Node, st *store.Store, note backupNote, req api.InitRequest) (nodeID string, err error) {
	v, now := st.View(), time.Now()
	c := *v.Cluster()
	changes := backup.Succeed(v, &c, now)
	if err := st.Apply(v.Index()+1, store.Entry{At: now, Changes: append(changes, store.PutCluster(&c))}); err != nil {
		return "", errs.Invalidf("the backup cannot be restored: %v", err)
	}
	err = n.do(ctx, func(run context.Context) error {
		nodeID, err = n.restore(run, st, note, req)
		return err
	})
	return nodeID, err
}

// checkNoSwarm returns an error if this host cannot create a swarm, for example because it is in
// one.
func (n *Node) checkNoSwarm() error {
	if damage := n.damage.Load(); damage != nil {
		return *damage
	}
	if n.cur.Load() != nil || hasState(n.cfg.Dir) { // also a swarm that was not opened yet
		return errAlready
	}
	return nil
}

func (n *Node) restore(run context.Context, st *store.Store, note backupNote, req api.InitRequest) (string, error) {
	if err := n.checkNoSwarm(); err != nil {
		return "", err
	}
	underlay, err := cluster.Underlay(st.View().Cluster().Spec)
	if err != nil {
		return "", err
	}
	addrs, err := n.chooser(underlay).choose(req.ListenAddr, req.AdvertiseAddr, req.DataPathAddr, netip.Addr{})
	if err != nil {
		return "", err
	}
	m, err := n.restoreIdentity(st, note, addrs)
	if err != nil {
		return "", err
	}
	return n.startFirstManager(run, m)
}

// restoreIdentity creates an identity for this host in an existing swarm, and its node in the
// state.
func (n *Node) restoreIdentity(st *store.Store, note backupNote, addrs addresses) (*member, error) {
	c := st.View().Cluster()
	root, err := rootOf(c)
	if err != nil {
		return nil, errs.Invalidf("the backup cannot be restored: %v", err)
	}
	now, desc, addr := time.Now(), n.cfg.Describe(), addrs.Advertise.String()
	nodeState := &state{NodeID: ident.New(), addresses: addrs, Managers: dispatch.Managers(st.View())}
	nodeState.replaceManagers()
	f := control.Founding{ClusterID: c.ID, NodeID: nodeState.NodeID, Addr: addr, Description: &desc, Spec: *c.Spec, UnlockKey: c.UnlockKey}
	if f.HostSubnets, err = n.cfg.HostSubnets(); err != nil {
		return nil, fmt.Errorf("routes of this host: %w", err)
	}
	if err := installFounder(st, note.Node, f, now); err != nil {
		return nil, errs.Invalidf("the backup cannot be restored: %v", err)
	}
	lis, err := n.cfg.Listen(addrs.Listen.String())
	if err != nil {
		return nil, errs.Unavailablef("cluster port: %v", err)
	}
	m, err := n.newFounder(nodeState, root, f)
	if err != nil {
		return nil, withCleanupErr(err, lis.Close())
	}
	initial := st.Freeze()
	m.boot = &boot{lis: lis, state: &initial, founded: make(chan struct{})}
	return m, nil
}

// installFounder makes this host the only manager in a restored state, and adapts the automatic subnets to it. They
// stay if other nodes can return with running tasks, because this host has the address of a former manager.
func installFounder(st *store.Store, formerID string, f control.Founding, now time.Time) error {
	apply := func(changes []store.Change) error {
		return st.Apply(st.View().Index()+1, store.Entry{At: now, Changes: changes})
	}
	v := st.View()
	hadAddr := func(n *cluster.Node) bool { return n.Manager != nil && n.Manager.Addr == f.Addr }
	nodesReturn := len(v.Nodes()) > 1 && slices.ContainsFunc(v.Nodes(), hadAddr)
	if err := apply(markReplaced(control.Restored(v, formerID, f, now))); err != nil || nodesReturn {
		return err
	}
	return apply(control.RenumberRestored(st.View()))
}

// rootOf returns the root CA of a swarm with its key.
func rootOf(c *cluster.Cluster) (*pki.Root, error) {
	if len(c.RootCA.Key) == 0 {
		return nil, errors.New("the key of the swarm's root is not in it, so that no manager can be made")
	}
	return pki.ParseRoot(c.RootCA.Cert, c.RootCA.Key)
}
