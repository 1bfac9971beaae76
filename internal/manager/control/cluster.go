package control

import (
	"context"
	"log/slog"
	"maps"
	"math"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/pki/unlockkey"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxDuration limits durations, because longer ones overflow.
const maxDuration = 10 * 365 * 24 * time.Hour

// UpdateFlags select the tokens and keys to replace.
type UpdateFlags struct{ RotateWorkerToken, RotateManagerToken, RotateUnlockKey bool }

type updateSwarm struct {
	Version uint64
	Spec    swarm.Spec
	Flags   UpdateFlags
}

// Swarm implements the calls about the swarm itself: its settings, CA and unlock key.
type Swarm struct {
	// Identity is the certificate of this manager, for requests to external CAs.
	Identity *pki.Identity

	calls *calls.Table
	store *store.Store
	raft  calls.Raft
	log   *slog.Logger
}

// Get returns the swarm object.
func (a *Swarm) Get(ctx context.Context) (swarm.Swarm, error) {
	return calls.Ask(ctx, a.calls, "swarm", none{}, a.get)
}

// Local returns the swarm object as this manager knows it. It never blocks.
func (a *Swarm) Local(ctx context.Context) (swarm.Swarm, error) { return a.get(ctx, none{}) }

func (a *Swarm) get(context.Context, none) (swarm.Swarm, error) {
	c := a.store.View().Cluster()
	if c == nil {
		return swarm.Swarm{}, noCluster()
	}
	return clusterAPI(c), nil
}

func noCluster() error { return calls.ErrNoCluster }

// UnlockKey returns the unlock key, or an empty string without autolock. It needs the leader,
// since other managers may have an old key.
func (a *Swarm) UnlockKey(ctx context.Context) (string, error) {
	return calls.Ask(ctx, a.calls, "unlockkey", none{}, a.unlockKey)
}

func (a *Swarm) unlockKey(context.Context, none) (string, error) {
	c := a.store.View().Cluster()
	if c == nil {
		return "", noCluster()
	}
	return unlockkey.Key(c.UnlockKey).String(), nil
}

// NewUnlockKey returns the unlock key for a spec. old is the current key, and another requests a
// new one. Without autolock the result is nil.
func NewUnlockKey(spec *swarm.Spec, old unlockkey.Key, another bool) unlockkey.Key {
	switch {
	case !spec.EncryptionConfig.AutoLockManagers:
		return nil
	case old == nil || another:
		return unlockkey.New()
	}
	return old
}

// Update changes the settings of the swarm. As in Docker, fields that are not set keep their
// values.
func (a *Swarm) Update(ctx context.Context, version uint64, spec swarm.Spec, flags UpdateFlags) error {
	_, err := calls.Ask(ctx, a.calls, "swarm.update", updateSwarm{version, spec, flags}, a.update)
	return err
}

func (a *Swarm) update(ctx context.Context, r updateSwarm) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		n, err := a.updated(ctx, v, r)
		if err != nil {
			return nil, err
		}
		return []store.Change{store.PutCluster(n)}, nil
	})
}

// updated returns the swarm object after an update.
func (a *Swarm) updated(ctx context.Context, v store.View, r updateSwarm) (*cluster.Cluster, error) {
	c := v.Cluster()
	if c == nil {
		return nil, noCluster()
	}
	if stale(r.Version, c.UserVersion(), c.Version) {
		return nil, outOfSequence()
	}
	n := *c
	n.SpecVersion = 0 // zero makes this write the user's last update; see Cluster.UserVersion
	spec := mergeSpec(*c.Spec, r.Spec)
	// An empty value removes the label. Leaving it out does not if it is the only one: mergeSpec ignores empty labels.
	spec.Labels = maps.Clone(spec.Labels)
	maps.DeleteFunc(spec.Labels, func(name, value string) bool {
		return value == "" && (name == labels.Pin || name == labels.RebootWindow)
	})
	if err := specViolations(spec).beyond(specViolations(*c.Spec)); err != nil {
		return nil, err
	}
	if err := labels.Check(labels.Swarm, spec.Labels, c.Spec.Labels); err != nil {
		return nil, err
	}
	if spec.Name != c.Spec.Name {
		return nil, invalid("modification of cluster name is not allowed")
	}
	if spec.Labels[labels.Underlay] != c.Spec.Labels[labels.Underlay] {
		return nil, invalid("the label %s stays as it was when the swarm was made: %q", labels.Underlay, c.Spec.Labels[labels.Underlay])
	}
	spec.CAConfig.ExternalCAs = withDefaultRoot(c.RootCA.Cert, spec.CAConfig.ExternalCAs)
	root, err := a.nextRoot(ctx, spec.CAConfig)
	if err != nil {
		return nil, err
	}
	n.RootCA = *root
	// The gossip key is derived from the root key. Store it before that key is replaced or dropped, so it stays the same.
	if n.GossipKey == nil && (n.RootCA.Next != nil || len(n.RootCA.Key) == 0) {
		if n.GossipKey, err = pki.GossipKey(c.RootCA.Key, c.ID); err != nil {
			return nil, err
		}
	}
	// Otherwise a client that reads the spec and writes it back would start another rotation.
	spec.CAConfig.SigningCACert, spec.CAConfig.SigningCAKey = "", ""
	n.Spec, n.UnlockKey = &spec, NewUnlockKey(&spec, c.UnlockKey, r.Flags.RotateUnlockKey)
	if r.Flags.RotateWorkerToken || r.Flags.RotateManagerToken {
		root, err := pki.ParseRoot(c.RootCA.Cert, c.RootCA.Key)
		if err != nil {
			return nil, err
		}
		if r.Flags.RotateWorkerToken {
			n.RootCA.WorkerToken = pki.NewToken(root)
		}
		if r.Flags.RotateManagerToken {
			n.RootCA.ManagerToken = pki.NewToken(root)
		}
	}
	return &n, nil
}

// DefaultSpec returns the default settings of a swarm.
func DefaultSpec() swarm.Spec {
	history, oldSnapshots := int64(5), uint64(0)
	return swarm.Spec{
		Annotations:   swarm.Annotations{Name: "default", Labels: map[string]string{}},
		Orchestration: swarm.OrchestrationConfig{TaskHistoryRetentionLimit: &history},
		Raft: swarm.RaftConfig{
			SnapshotInterval: 10000, KeepOldSnapshots: &oldSnapshots, LogEntriesForSlowFollowers: 500,
			ElectionTick: 10, HeartbeatTick: 1,
		},
		Dispatcher: swarm.DispatcherConfig{HeartbeatPeriod: 5 * time.Second},
		CAConfig:   swarm.CAConfig{NodeCertExpiry: 90 * 24 * time.Hour},
	}
}

// mergeSpec returns cur with the fields that are set in update.
func mergeSpec(cur, update swarm.Spec) swarm.Spec {
	m := cur
	if update.Name != "" {
		m.Name = update.Name
	}
	if len(update.Labels) > 0 {
		m.Labels = update.Labels
	}
	if update.Orchestration.TaskHistoryRetentionLimit != nil {
		m.Orchestration = update.Orchestration
	}
	if update.Raft.SnapshotInterval != 0 {
		m.Raft.SnapshotInterval = update.Raft.SnapshotInterval
	}
	if update.Raft.KeepOldSnapshots != nil {
		m.Raft.KeepOldSnapshots = update.Raft.KeepOldSnapshots
	}
	if update.Raft.LogEntriesForSlowFollowers != 0 {
		m.Raft.LogEntriesForSlowFollowers = update.Raft.LogEntriesForSlowFollowers
	}
	if update.Raft.ElectionTick != 0 {
		m.Raft.ElectionTick = update.Raft.ElectionTick
	}
	if update.Raft.HeartbeatTick != 0 {
		m.Raft.HeartbeatTick = update.Raft.HeartbeatTick
	}
	if update.Dispatcher.HeartbeatPeriod != 0 {
		m.Dispatcher = update.Dispatcher
	}
	if update.CAConfig.NodeCertExpiry != 0 {
		m.CAConfig.NodeCertExpiry = update.CAConfig.NodeCertExpiry
	}
	m.CAConfig.ExternalCAs = update.CAConfig.ExternalCAs
	m.CAConfig.SigningCACert, m.CAConfig.SigningCAKey = update.CAConfig.SigningCACert, update.CAConfig.SigningCAKey
	if update.CAConfig.ForceRotate != 0 {
		m.CAConfig.ForceRotate = update.CAConfig.ForceRotate
	}
	if update.TaskDefaults.LogDriver != nil {
		m.TaskDefaults = update.TaskDefaults
	}
	m.EncryptionConfig = update.EncryptionConfig
	return m
}

// specViolations returns all errors in the settings of a swarm.
func specViolations(s swarm.Spec) (found violations) {
	_, err := cluster.Underlay(&s)
	found.add(err)
	found.add(labels.Parse(s.Labels).Err(labels.KeepData))
	found.add(labels.Parse(s.Labels).Err(labels.AutoRecover))
	found.add(labels.Parse(s.Labels).Err(labels.AlertAfter))
	found.add(labels.Parse(s.Labels).Err(labels.RebootWindow))
	found.add(labels.Parse(s.Labels).Err(labels.AvoidSubnets))
	if p := s.Dispatcher.HeartbeatPeriod; p < 0 {
		found.add(invalid("heartbeat time period cannot be a negative duration"))
	} else if p > time.Hour {
		found.add(invalid("heartbeat time period cannot be longer than 1h"))
	}
	if e := s.CAConfig.NodeCertExpiry; e < pki.MinValidity {
		found.add(invalid("minimum certificate expiry time is: %v", pki.MinValidity))
	} else if e > maxDuration {
		found.add(invalid("maximum certificate expiry time is: %v", maxDuration))
	}
	if s.Raft.ElectionTick <= s.Raft.HeartbeatTick {
		found.add(invalid("invalid election tick %d: it must be larger than the heartbeat tick (%d)", s.Raft.ElectionTick, s.Raft.HeartbeatTick))
	}
	if s.Raft.SnapshotInterval > math.MaxInt32 || s.Raft.LogEntriesForSlowFollowers > math.MaxInt32 {
		found.add(invalid("the log entries between snapshots and those kept for slow followers cannot be more than %d", math.MaxInt32))
	}
	if old := s.Raft.KeepOldSnapshots; old != nil && *old > 1000 {
		found.add(invalid("no more than 1000 old snapshots can be kept, got %d", *old))
	}
	found.add(checkExternal(s.CAConfig.ExternalCAs))
	return found
}

// Founding describes a new swarm.
type Founding struct {
	ClusterID    string
	NodeID       string // id of the first manager
	Addr         string // host:port for other managers
	Availability swarm.NodeAvailability
	Description  *swarm.NodeDescription // may be nil; the first session sets it
	Spec         swarm.Spec             // merged into DefaultSpec
	RootCA       cluster.RootCA
	UnlockKey    unlockkey.Key     // nil without autolock
	Request      swarm.InitRequest // for address pool, subnet size and data path port
	HostSubnets  []netip.Prefix    // of the first manager; see cluster.Node
	Ingress      netip.Prefix      // subnet of the ingress network; zero: the allocator chooses it
}

// Bootstrap returns the first entry of a new swarm: the swarm object, its first node and the
// default networks.
func Bootstrap(f Founding) ([]store.Change, error) {
	if f.Spec.CAConfig.SigningCACert != "" || f.Spec.CAConfig.SigningCAKey != "" {
		return nil, invalid("a new swarm creates its own root CA: replace it afterwards with docker swarm ca --rotate")
	}
	spec := mergeSpec(DefaultSpec(), f.Spec)
	if err := specViolations(spec).first(); err != nil {
		return nil, err
	}
	spec.CAConfig.ExternalCAs = withDefaultRoot(f.RootCA.Cert, spec.CAConfig.ExternalCAs)
	c := &cluster.Cluster{
		ID: f.ClusterID, Spec: &spec, RootCA: f.RootCA, UnlockKey: f.UnlockKey, Format: store.Format, Converted: store.Format,
		DefaultAddrPool: f.Request.DefaultAddrPool, SubnetSize: f.Request.SubnetSize, DataPathPort: f.Request.DataPathPort,
	}
	if c.SubnetSize == 0 {
		c.SubnetSize = cluster.DefaultSubnetBits
	}
	if c.DataPathPort == 0 {
		c.DataPathPort = cluster.DefaultDataPort
	}
	if err := checkPools(c); err != nil {
		return nil, err
	}
	avail, err := cluster.ParseAvailability(f.Availability)
	if err != nil {
		return nil, err
	}
	node := &cluster.Node{
		ID:              f.NodeID,
		Spec:            &swarm.NodeSpec{Annotations: swarm.Annotations{Labels: map[string]string{}}, Role: swarm.NodeRoleManager, Availability: avail},
		Role:            swarm.NodeRoleManager,
		Description:     f.Description,
		HostSubnets:     c.InPools(f.HostSubnets),
		SupportedFormat: store.Format,
		Manager:         &cluster.Manager{RaftID: f.NodeID, Addr: f.Addr},
		Status:          cluster.NodeStatus{State: swarm.NodeStateUnknown},
	}
	ingress := swarmNetwork("ingress", "overlay", true)
	if f.Ingress.IsValid() {
		ingress.Spec.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: f.Ingress}}}
	}
	return []store.Change{
		store.PutCluster(c), store.Nodes.Create(node),
		store.Networks.Create(ingress),
		store.Networks.Create(swarmNetwork("bridge", "bridge", false)),
		store.Networks.Create(swarmNetwork("host", "host", false)),
	}, nil
}

// checkPools checks the address pools of a new swarm.
func checkPools(c *cluster.Cluster) error {
	if c.DataPathPort < 1024 || c.DataPathPort > 49151 {
		return errs.Invalidf("Error: invalid data path port %d, it must be between 1024 and 49151", c.DataPathPort)
	}
	if c.SubnetSize > 29 {
		return errs.Invalidf("invalid default address pool: subnet size must be less than 30, got %d", c.SubnetSize)
	}
	if len(c.DefaultAddrPool) > 64 {
		return errs.Invalidf("invalid default address pool: %d pools are too many", len(c.DefaultAddrPool))
	}
	for i, p := range c.DefaultAddrPool {
		if !p.IsValid() || p.Addr().Is4In6() {
			return errs.Invalidf("invalid default address pool: %s is no network", p)
		}
		if p.Addr().Is6() && (p.Bits() < 16 || p.Bits() > 64) { // divided into /64
			return errs.Invalidf("invalid default address pool: %s must have a prefix of 16 to 64 bits", p)
		}
		if p.Addr().Is4() && uint32(p.Bits()) > c.SubnetSize {
			return errs.Invalidf("invalid CIDR: %q. Subnet size is too small for pool: %d", p.String(), c.SubnetSize)
		}
		for _, q := range c.DefaultAddrPool[:i] {
			if p.Overlaps(q) {
				return errs.Invalidf("invalid default address pool: %s and %s overlap", q, p)
			}
		}
	}
	return nil
}

// ForceNewCluster returns the changes that make one manager the only one.
func ForceNewCluster(v store.View, nodeID, addr string) []store.Change {
	var out []store.Change
	for _, old := range v.Nodes() {
		n := *old
		switch {
		case n.ID == nodeID:
			n.Manager = &cluster.Manager{RaftID: n.ID, Addr: addr}
		case n.Manager != nil || n.Spec.Role == swarm.NodeRoleManager:
			spec := *n.Spec
			spec.Role = swarm.NodeRoleWorker
			n.Spec, n.Manager = &spec, nil
		default:
			continue
		}
		out = append(out, store.Nodes.Update(&n))
	}
	return out
}

// Restored returns the changes that make a new manager the only one of a restored swarm. It gets
// the labels and the availability of the node formerID, which made the backup. That node is removed,
// so that the old host is refused if it comes back.
func Restored(v store.View, formerID string, f Founding, now time.Time) []store.Change {
	spec := swarm.NodeSpec{Annotations: swarm.Annotations{Labels: map[string]string{}}, Availability: swarm.NodeAvailabilityActive}
	var out []store.Change
	for _, c := range ForceNewCluster(v, f.NodeID, f.Addr) {
		if c.ID != formerID {
			out = append(out, c)
		}
	}
	if old := v.Node(formerID); old != nil {
		spec = *old.Spec
		spec.Labels = maps.Clone(spec.Labels)
		delete(spec.Labels, labels.PublicAddress) // it belongs to the former host
		c := *v.Cluster()
		forgetNode(&c, old, now)
		out = append(out, store.Nodes.Delete(old), store.PutCluster(&c))
	}
	spec.Role = swarm.NodeRoleManager
	return append(out, store.Nodes.Create(&cluster.Node{
		ID: f.NodeID, Spec: &spec, Role: swarm.NodeRoleManager, Description: f.Description,
		HostSubnets:     v.Cluster().InPools(f.HostSubnets),
		SupportedFormat: store.Format,
		Manager:         &cluster.Manager{RaftID: f.NodeID, Addr: f.Addr},
		Status:          cluster.NodeStatus{State: swarm.NodeStateUnknown},
	}))
}

// ForgetNodes returns the changes that remove all nodes of a lost swarm, and notes them in c.
func ForgetNodes(v store.View, c *cluster.Cluster, now time.Time) (changes []store.Change) {
	for _, n := range v.Nodes() {
		forgetNode(c, n, now)
		changes = append(changes, store.Nodes.Delete(n))
	}
	return changes
}
