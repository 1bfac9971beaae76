package cluster

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Meta is the metadata of every object. Version is the number of the log entry that last changed
// the object. The Engine API shows it as Version.Index.
type Meta struct {
	Version   uint64    `json:",omitzero"`
	CreatedAt time.Time `json:",omitzero"`
	UpdatedAt time.Time `json:",omitzero"`
}

// API returns m as a type of the Engine API.
func (m Meta) API() swarm.Meta {
	return swarm.Meta{Version: swarm.Version{Index: m.Version}, CreatedAt: m.CreatedAt, UpdatedAt: m.UpdatedAt}
}

// Cluster describes the swarm itself.
type Cluster struct {
	ID string
	Meta
	Spec            *swarm.Spec
	RootCA          RootCA
	DefaultAddrPool []netip.Prefix
	SubnetSize      uint32
	DataPathPort    uint32
	// RemovedNodes has the expiry of each removed node's certificate. The certificate is refused
	// until then.
	RemovedNodes map[string]time.Time
	// GossipKey encrypts gossip. If it is nil, the key is derived from the key of the root CA.
	GossipKey []byte `json:",omitempty"`
	// Gossip is the state of a change of GossipKey; see package carotation.
	Gossip GossipChange `json:",omitzero"`
	// UnlockKey encrypts the files of managers; see package unlockkey. It is nil without autolock.
	UnlockKey []byte `json:",omitempty"`
	// DataKeys are the keys from which those of encrypted networks are derived, the oldest first;
	// see package carotation.
	DataKeys []DataKey `json:",omitempty"`
	// Format is the format of the replicated state; see store.Format. Zero means the first format.
	Format uint32 `json:",omitempty"`
	// Converted is the last format whose migration in rounds has ended; see package migrations.
	Converted uint32 `json:",omitempty"`
	// Remote says how managers serve the API on the network.
	Remote RemoteAPI `json:",omitzero"`
	// OIDC is nil if users cannot sign in through an OpenID provider.
	OIDC *OIDC `json:",omitempty"`
	// AuditFor is how long records of the audit log are kept. Zero is the default.
	AuditFor time.Duration `json:",omitempty"`
	// Recovery is nil unless the swarm is being restored from a backup target.
	Recovery *Recovery `json:",omitempty"`
	// BackupToken identifies the swarm in the marks of backup targets. Unlike ID, it differs in each restored copy. It is
	// empty until the swarm first claims a target.
	BackupToken string `json:",omitempty"`
	// Ancestors has the BackupToken of each swarm from which this one was restored, with the time of that restore.
	Ancestors map[string]time.Time `json:",omitempty"`
	// RestoredAt is when the swarm was last restored from a backup, or zero.
	RestoredAt time.Time `json:",omitzero"`
	// Drill means that the swarm is a restored copy that must not act for the original: it writes to no target, runs no
	// schedule, follows no image, sends no alert, orders no certificate and changes no DNS record.
	Drill bool `json:",omitempty"`
	// UnloadedDumps has the ids of the dumps of services that a restore has started empty, by service id.
	UnloadedDumps map[string][]string `json:",omitempty"`
	// DumpLoads has those of UnloadedDumps whose services get no connections meanwhile, by their ids.
	DumpLoads map[string]DumpLoad `json:",omitempty"`
	// SpecVersion is the Version of a user's last update, if managers have changed other fields
	// since then. If it is zero, it is the same as Version. See UserVersion.
	SpecVersion uint64 `json:",omitempty"`
}

// UserVersion returns the version of a user's last update. An update that is based on this or a
// later version overwrites no other user's.
func (c *Cluster) UserVersion() uint64 { return cmp.Or(c.SpecVersion, c.Version) }

// DefaultHeartbeatPeriod is Docker's time between two heartbeats of a node.
const DefaultHeartbeatPeriod = 5 * time.Second

// HeartbeatPeriod returns the time between two heartbeats of a node. c may be nil.
func (c *Cluster) HeartbeatPeriod() time.Duration {
	if c != nil && c.Spec != nil && c.Spec.Dispatcher.HeartbeatPeriod > 0 {
		return c.Spec.Dispatcher.HeartbeatPeriod
	}
	return DefaultHeartbeatPeriod
}

// GossipChange is the state of a change of GossipKey. Nodes also accept Next and Last.
type GossipChange struct {
	Stale      bool      `json:",omitempty"` // the key must be replaced, because a node that knows it was removed or the root has changed
	Next, Last []byte    `json:",omitempty"`
	At         time.Time `json:",omitzero"` // time of the last step
}

// Idle reports whether the key is not being changed.
func (g *GossipChange) Idle() bool { return !g.Stale && g.Next == nil && g.Last == nil }

// DataKey is a key for encrypted networks. Its id is never used again.
type DataKey struct {
	ID  uint32
	At  time.Time // when it was made
	Key []byte
}

// RootCA is the root CA of the swarm. Cert and Key are in PEM.
type RootCA struct {
	Cert         []byte
	Key          []byte
	WorkerToken  string // complete tokens: SWMTKN-1-…
	ManagerToken string
	// CrossSigned is Cert signed by the previous root, followed by that root signed by the one before.
	// Nodes that still trust an old root need it. It is nil for the first root.
	CrossSigned []byte `json:"Bridge,omitempty"`
	// Next is the new root during a rotation. It replaces this one when every node has a
	// certificate from it.
	Next *NextRoot `json:",omitempty"`
}

// NextRoot is the new root during a rotation. Key is nil for an external CA.
type NextRoot struct {
	Cert, Key   []byte
	CrossSigned []byte `json:"Bridge"`
}

// Signing returns the root that issues new certificates. key is nil for an external CA.
func (r *RootCA) Signing() (cert, key, crossSigned []byte) {
	if r.Next != nil {
		return r.Next.Cert, r.Next.Key, r.Next.CrossSigned
	}
	return r.Cert, r.Key, r.CrossSigned
}

// Node is a host in the swarm. Users write Spec. The leader writes the other fields.
type Node struct {
	ID string
	Meta
	Spec *swarm.NodeSpec
	// SpecVersion is the version in which Spec was written. The store sets it.
	SpecVersion uint64
	Description *swarm.NodeDescription
	// Role is the role in the node's certificate. Spec.Role is the desired one.
	Role swarm.NodeRole
	// Run is the random id of the daemon process that holds the node's session. Rival is the address of
	// another host with the same identity, which is refused. See package dispatch.
	Run   string `json:",omitempty"`
	Rival string `json:",omitempty"`
	// CertificateEnds is the latest expiry of the certificates that the node has used.
	CertificateEnds time.Time `json:",omitzero"`
	// SupportedFormat is the newest format of the replicated state that the node supports. It is zero until the
	// node has connected.
	SupportedFormat uint32 `json:"Reads,omitempty"`
	// Manager is set for members of the Raft group.
	Manager *Manager
	// Replaced is set for a manager that a restore or a forced new cluster has demoted, until it has returned.
	Replaced bool `json:",omitempty"`
	Status   NodeStatus
	// DataAddr is the address for overlay traffic (VTEP).
	DataAddr netip.Addr
	// PortOffset is added to the UDP ports for overlay traffic. It is not 0 on a node that shares
	// its network namespace with another swarm node. See PortStep.
	PortOffset uint16 `json:",omitempty"`
	// ESP is the public key for IPsec with this host. It is empty if the host does not support
	// IPsec. See package node/network/ipsec.
	ESP []byte `json:",omitempty"`
	// WireGuard is the public key by which encrypted networks reach this node if IPsec is unavailable.
	WireGuard []byte `json:",omitempty"`
	// Tunnel is the node's WireGuard endpoint if the swarm has an underlay.
	Tunnel Tunnel `json:",omitzero"`
	// HostSubnets are the host's own addresses, their subnets, its routes and its name servers, as far as they
	// overlap the swarm's address pools. Automatic subnets avoid them.
	HostSubnets []netip.Prefix `json:",omitempty"`
	// PublicAddrs are the addresses of the host's interfaces that are not private. Sealed stacks do not reach them.
	PublicAddrs []netip.Addr `json:",omitempty"`
	// Disk is what the node has last said of its disk.
	Disk DiskState `json:",omitzero"`
	// Databases are those in the layers of its containers. Package stacks writes them.
	Databases []LayerDatabase `json:",omitempty"`
	// Addrs has the node's own address in the ingress network, by network id. The allocator writes
	// it.
	Addrs map[string]netip.Addr
	// Floats are the floating IPs of the node (Publishing.Floats), sorted. Package ipfailover
	// writes them.
	Floats []netip.Prefix `json:",omitempty"`
	// DNS says whether the gateway's DNS records lead to the node.
	DNS NodeDNS `json:",omitzero"`
	// Reached is written by package gateways.
	Reached Reached `json:",omitzero"`

	// Boot is what the node has last reported, and OutdatedSince is when it first reported Boot.Outdated.
	Boot          Boot      `json:",omitzero"`
	OutdatedSince time.Time `json:",omitzero"`
	// BootedAt is the time of Boot.Start, or of its first report if the node's clock is wrong.
	BootedAt time.Time `json:",omitzero"`
	// Reboot is the state of a reboot by the swarm. Package reboot writes it.
	Reboot Reboot `json:",omitzero"`
}

// DiskState describes the file system with a node's data. It is replicated, so a node reports only changes that matter.
type DiskState struct {
	// Full means that the node gets no new tasks while others have room.
	Full bool `json:",omitempty"`
	// Warning says why the disk will fill although the node has pruned all that it is allowed to.
	// It is empty if all is well.
	Warning string `json:",omitempty"`
}

// MaxDiskWarning limits the bytes of DiskState.Warning.
const MaxDiskWarning = 512

// Manager describes a member of the Raft group. Leadership and reachability are observed and not
// stored.
type Manager struct {
	RaftID string
	Addr   string // host:port
}

// NodeStatus is the last logged state of a node. Only changes between up and down are logged.
// Unknown is observed; see package dispatch.
type NodeStatus struct {
	State   swarm.NodeState
	Message string
	Addr    string // remote address of the node's session
	Since   time.Time
}

// Service is a service. Users write Spec and Previous through package control. Package allocate
// writes Ports, Publishing and VIPs, and package rollout writes Update.
type Service struct {
	ID string
	Meta
	Spec        *swarm.ServiceSpec
	SpecVersion uint64             `json:",omitzero"` // version in which Spec was written
	Previous    *swarm.ServiceSpec `json:",omitzero"`
	PrevVersion uint64             `json:",omitzero"`
	// RegistryAuth has the registry credentials for Spec's image, in the format of the API's
	// header. PreviousAuth has those for Previous.
	RegistryAuth string             `json:",omitzero"`
	PreviousAuth string             `json:",omitzero"`
	Ports        []swarm.PortConfig `json:",omitzero"` // ports of Spec with all published ports assigned
	// Publishing limits the addresses at which Ports answer, and the clients. If it is nil, there
	// are no limits.
	Publishing *Publishing `json:",omitempty"`
	VIPs       []VIP       `json:",omitzero"`
	// Allocated is the SpecVersion for which Ports and VIPs were assigned. Tasks are only created
	// when it equals SpecVersion. If a new spec needs no other ports and addresses, the store sets
	// it at once.
	Allocated uint64 `json:",omitzero"`
	// AllocErr is the error if Ports and VIPs could not be assigned for SpecVersion.
	AllocErr string              `json:",omitzero"`
	Update   *swarm.UpdateStatus `json:",omitzero"`
	// LiveVersion identifies what the tasks of a site ran before the update that has not ended. Otherwise it is empty.
	LiveVersion string `json:",omitempty"`
	// Hold says why no task of the service may run. It is empty unless a revision is restoring or upgrading data.
	Hold string `json:",omitempty"`
	// CrampedUpdate is the StartedAt of the last update that had to stop tasks first, because nodes lacked room.
	CrampedUpdate time.Time `json:",omitzero"`
	// ResumedAt is when users last resumed a paused update. It belongs to Update only if it equals its StartedAt.
	ResumedAt time.Time `json:",omitzero"`
	// JobIteration is the number of a job's current run, starting at 1, and JobStarted is its
	// start. For other services they are zero.
	JobIteration uint64    `json:",omitzero"`
	JobStarted   time.Time `json:",omitzero"`
	// Scheduled is the state of the service's schedule. Package cron writes it.
	Scheduled *Scheduled `json:",omitempty"`
	// CronjobZone is the time zone of the program swarm-cronjob when it last ran the schedule. Package cron writes it.
	CronjobZone string `json:",omitempty"`
	// Followed is the image to which the tag of the service resolves, and FollowErr is the error while the registry
	// does not resolve the tag. Package follow writes them.
	Followed  *Followed `json:",omitempty"`
	FollowErr string    `json:",omitempty"`
	// Hook is the command that the current update still needs. It may be nil.
	Hook *Hook `json:",omitempty"`
	// HookOf is set if the service is a job that runs the Hook of another one.
	HookOf *HookJob `json:",omitempty"`
	// Scaled is the last change of the number of replicas with the load. Package autoscale writes it.
	Scaled string `json:",omitempty"`
	// ScaleSteps are the last of these changes, the oldest first.
	ScaleSteps []ScaleStep `json:",omitempty"`
	// ScaleErr says why the number of running tasks cannot follow the load. Package autoscale writes it.
	ScaleErr string `json:",omitempty"`
	// ImagePushed is when a client last said that the image has changed in the registry.
	ImagePushed time.Time `json:",omitzero"`

	labels parsedLabels // see Options
}

// Followed is an image in a registry that differs from that of a service.
type Followed struct {
	Digest string
	Since  time.Time // when the swarm first saw it
	// Used means that the service was updated to it. If it has another image again, the update was
	// rolled back.
	Used bool `json:",omitempty"`
	// Base is the digest that the tag had before, if the spec has none. It is taken for the image that runs.
	Base string `json:",omitempty"`
	// Failure has the image and the reason if that update has failed.
	Failure string `json:",omitempty"`
}

// Scheduled says up to which time a service was started by its schedule.
type Scheduled struct {
	// Times is the schedule, as slot.Schedule.Times has it. If the service has another schedule now, the
	// other fields are not valid any more.
	Times string
	// Since is the last time of the schedule that was handled. At first it is when the schedule was set.
	Since time.Time
	// Skipped is the last time at which the service was not started, because it was running.
	Skipped time.Time `json:",omitzero"`
	// Skips are the last times without a run, the oldest first.
	Skips []Skip `json:",omitempty"`
}

// Skip is a time of a schedule at which no run was started.
type Skip struct {
	At     time.Time
	Reason string
}

// Run starts the next run of a job and does nothing for other services. It must be called for
// every write of a service's spec, unless the job has a schedule.
func (s *Service) Run(now time.Time) {
	if Job(s.Spec) {
		s.JobIteration++
		s.JobStarted = now.UTC()
	}
}

// AuthOf returns the registry credentials for a version of the service's spec, or an empty string.
func (s *Service) AuthOf(specVersion uint64) string {
	switch specVersion {
	case s.SpecVersion:
		return s.RegistryAuth
	case s.PrevVersion:
		return s.PreviousAuth
	}
	return ""
}

// VIP is the virtual IP of a service in one network. Addr is zero if the service has none there
// (dnsrr).
type VIP struct {
	NetworkID string
	Addr      netip.Addr
}

// Network is a network with the scope swarm. Users write Spec. Package allocate writes the other
// fields.
type Network struct {
	ID string
	Meta
	Spec    *swarm.NetworkSpec
	Subnet  netip.Prefix // zero until assigned
	Gateway netip.Addr
	More    []Subnet `json:",omitempty"` // other subnets; see Subnets
	// Sizes are the subnets for which the user gave only a size, such as 0.0.0.0/24 or
	// ::/64. They are not in Spec, whose subnets are assigned as they are written.
	Sizes []netip.Prefix `json:",omitempty"`
	// Reserved are addresses that are only assigned on request, by the names that users gave them.
	Reserved map[string]netip.Addr `json:",omitempty"`
	// Leased has the addresses that an IPAM plugin has assigned to the network.
	Leased *Leased `json:",omitempty"`
	VNI    uint32
	// AllocErr is the error if no subnet could be assigned.
	AllocErr string
	// PendingDelete means that users have removed the network. It is deleted when nothing uses it.
	PendingDelete bool
}

// DefaultDataPort is the default UDP port for overlay traffic.
const DefaultDataPort = 4789

// ReservedPorts returns the default ports of SSH, the API and the swarm.
func ReservedPorts() []uint16 { return []uint16{22, 2376, 2377, 4789, 4790, 4793, 7946} }

// A node that shares its network namespace with another swarm node receives overlay traffic
// at the swarm's UDP ports plus a multiple of PortStep, up to MaxPortOffset.
const (
	PortStep      = 8
	MaxPortOffset = 63 * PortStep
)

// ValidPortOffset reports whether a node may have an offset.
func ValidPortOffset(n uint16) bool { return n <= MaxPortOffset && n%PortStep == 0 }

// driverOverlay is the driver of networks whose addresses the swarm assigns.
const driverOverlay = "overlay"

// Encrypted reports whether traffic between hosts is encrypted. As in Docker, the option may have
// any value.
func (n *Network) Encrypted() bool {
	if n.Spec.DriverConfiguration == nil {
		return false
	}
	_, encrypted := n.Spec.DriverConfiguration.Options["encrypted"]
	return encrypted
}

// Driver returns the driver of the network. The default is "overlay".
func (n *Network) Driver() string {
	if d := n.Spec.DriverConfiguration; d != nil && d.Name != "" {
		return d.Name
	}
	return driverOverlay
}

// LabelPredefined marks the networks that represent a predefined network of every host.
const LabelPredefined = "com.docker.swarm.predefined"

// HostMade reports whether each host creates the network itself when it has a task in it.
func (n *Network) HostMade() bool { return !n.Overlay() && n.Spec.Labels[LabelPredefined] == "" }

// Plugin returns the IPAM plugin of the network. It is empty if the swarm assigns the addresses.
func (n *Network) Plugin() string {
	if o := n.Spec.IPAMOptions; o != nil && o.Driver.Name != defaultIPAM && n.Overlay() {
		return o.Driver.Name
	}
	return ""
}

const defaultIPAM = "default"

// Overlay reports whether the swarm assigns the addresses of the network. Other networks, such as
// host and bridge, belong to each host.
func (n *Network) Overlay() bool { return n.Driver() == driverOverlay }

// Secret is a secret. Tasks refer to it by id.
type Secret struct {
	ID string
	Meta
	Spec *swarm.SecretSpec
}

// Config is a config. Unlike a secret, its content is visible to users.
type Config struct {
	ID string
	Meta
	Spec *swarm.ConfigSpec
}

// ServiceSpecVersion is a version of a service's spec. It is stored once for all tasks that use
// it.
type ServiceSpecVersion struct {
	ServiceID string
	Version   uint64
	Spec      *swarm.ServiceSpec

	labels parsedLabels // see Options
}
