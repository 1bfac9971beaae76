package store

import (
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
)

// Noun describes a kind of object that users can name. T is its struct.
type Noun[T any] struct {
	Kind Kind   // number in the log; it never changes and is never used again
	Name string // in messages and events
	// Taken is the format of the error if a name is in use.
	Taken string
	// Head returns the id, the name and the metadata of an object.
	Head func(*T) Head
	// Used reports whether a container refers to an object. It is nil if containers cannot.
	Used func(c *swarm.ContainerSpec, id string) bool
	// Summarize adds details to the description of an object for events. It may be nil.
	Summarize func(*T, *Summary)

	settle       func(x *tx, c *Change, old, n *T) error // sets the fields that the store maintains
	loaded       func(x *tx, o *T, text []byte) error    // handles an object from a snapshot
	logged       func(t *tables, o *T) *T                // returns the object without observed state
	recordChange func(x *tx, was, is *T)                 // records a change for views; see ObjectChange
}

// Head contains what all objects have. Name is unique within the kind, or empty.
type Head struct {
	ID, Name string
	Meta     *cluster.Meta
}

// Summary describes an object for events.
type Summary struct {
	Noun, ID, Name string
	CreatedAt      time.Time
	// Facts are values whose changes events report with the old and the new value. Empty ones are
	// left out.
	Facts map[string]string
	// Version changes with every write of a user, which is an event even if no fact changes.
	Version uint64
	// Settled means that a network has its subnet. Docker reports that as an update of its own.
	Settled bool
	// Gone means that users have deleted the object, although it still exists.
	Gone bool
}

// nouns has the rows that every store has. Objects come after those that they refer to.
var nouns = []Row{Nodes, Networks, Secrets, Configs, Volumes, Services, Grants, Audits, GatewayFiles, GatewayLocks,
	LocalVolumes, Transfers, BackupTargets, Backups, Receivers, Alerts, Mutes, Plugins, Stacks, RunLogs, GoodVisits, Timeline,
	Revisions, Accounts, BrokenPages}

// Rows of the table of nouns.
var (
	Nodes = &Noun[cluster.Node]{
		Kind: KindNode, Name: "node", Taken: "name conflicts with an existing object: node %s already exists",
		Head: func(o *cluster.Node) Head {
			return headOf(o.ID, &o.Meta, o.Spec, func(s *swarm.NodeSpec) string { return s.Name })
		},
		Summarize: summarizeNode, settle: (*tx).settleNode, logged: (*tables).loggedNode,
	}
	Networks = &Noun[cluster.Network]{
		Kind: KindNetwork, Name: "network", Taken: "network with name %s already exists",
		Head: func(o *cluster.Network) Head {
			if o.PendingDelete { // its name can be used again at once
				return Head{ID: o.ID, Meta: &o.Meta}
			}
			return headOf(o.ID, &o.Meta, o.Spec, func(s *swarm.NetworkSpec) string { return s.Name })
		},
		Summarize: func(o *cluster.Network, t *Summary) {
			t.Version, t.Settled, t.Gone = 0, o.Subnet.IsValid(), o.PendingDelete
		},
	}
	Secrets = &Noun[cluster.Secret]{
		Kind: KindSecret, Name: "secret", Taken: "secret %s already exists",
		Head: func(o *cluster.Secret) Head {
			return headOf(o.ID, &o.Meta, o.Spec, func(s *swarm.SecretSpec) string { return s.Name })
		},
		Used: func(c *swarm.ContainerSpec, id string) bool {
			return slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r.SecretID == id })
		},
	}
	Configs = &Noun[cluster.Config]{
		Kind: KindConfig, Name: "config", Taken: "config %s already exists",
		Head: func(o *cluster.Config) Head {
			return headOf(o.ID, &o.Meta, o.Spec, func(s *swarm.ConfigSpec) string { return s.Name })
		},
		Used: func(c *swarm.ContainerSpec, id string) bool {
			return slices.ContainsFunc(c.Configs, func(r *swarm.ConfigReference) bool { return r.ConfigID == id })
		},
	}
	Volumes = &Noun[cluster.Volume]{
		Kind: KindVolume, Name: "volume", Taken: "volume %s already exists",
		Head: func(o *cluster.Volume) Head {
			return headOf(o.ID, &o.Meta, o.Spec, func(s *volume.CreateRequest) string { return s.Name })
		},
		Summarize: func(o *cluster.Volume, t *Summary) { t.Version = o.SpecVersion }, settle: (*tx).settleVolume,
	}
	Services = &Noun[cluster.Service]{
		Kind: KindService, Name: "service", Taken: "name conflicts with an existing object: service %s already exists",
		Head: func(o *cluster.Service) Head {
			return headOf(o.ID, &o.Meta, o.Spec, func(s *swarm.ServiceSpec) string { return s.Name })
		},
		Summarize: summarizeService, settle: (*tx).settleService, loaded: (*tx).loadedService,
		recordChange: (*tx).recordService,
	}
	Grants = &Noun[cluster.Grant]{
		Kind: KindGrant, Name: "access", Taken: "access %s already exists",
		Head:      func(o *cluster.Grant) Head { return Head{o.ID, o.Name, &o.Meta} },
		Summarize: func(_ *cluster.Grant, t *Summary) { t.Gone = true }, // no events: the audit log has the changes
	}
	Audits = &Noun[cluster.AuditBatch]{
		Kind: KindAudit, Name: "audit", Taken: "audit %s already exists",
		Head:      func(o *cluster.AuditBatch) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.AuditBatch, t *Summary) { t.Gone = true }, // no events here: eventbus has the records
	}
	GatewayFiles = &Noun[cluster.GatewayFile]{
		Kind: KindGatewayFile, Name: "file", Taken: "file %s already exists",
		Head:      func(o *cluster.GatewayFile) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.GatewayFile, t *Summary) { t.Gone = true }, // no events
	}
	GatewayLocks = &Noun[cluster.GatewayLock]{
		Kind: KindGatewayLock, Name: "lock", Taken: "lock %s already exists",
		Head:      func(o *cluster.GatewayLock) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.GatewayLock, t *Summary) { t.Gone = true }, // no events
	}
)

// headOf returns the head of an object whose name is in its spec.
func headOf[Spec any](id string, meta *cluster.Meta, spec *Spec, name func(*Spec) string) Head {
	h := Head{ID: id, Meta: meta}
	if spec != nil {
		h.Name = name(spec)
	}
	return h
}

func summarizeNode(o *cluster.Node, t *Summary) {
	t.Version, t.Facts = o.SpecVersion, map[string]string{"state": string(o.Status.State)}
	if o.Spec != nil {
		t.Facts["availability"], t.Facts["role"] = string(o.Spec.Availability), string(o.Spec.Role)
	}
	if t.Name == "" && o.Description != nil {
		t.Name = o.Description.Hostname
	}
}

func summarizeService(o *cluster.Service, t *Summary) {
	t.Version, t.Facts = o.SpecVersion, map[string]string{}
	if c := o.Spec.TaskTemplate.ContainerSpec; c != nil {
		t.Facts["image"] = c.Image
	}
	if r := o.Spec.Mode.Replicated; r != nil && r.Replicas != nil {
		t.Facts["replicas"] = strconv.FormatUint(*r.Replicas, 10)
	}
	if o.Scaled != "" {
		t.Facts["scaled"] = o.Scaled
	}
	if o.Update != nil {
		t.Facts["updatestate"] = string(o.Update.State)
	}
}

// Create adds an object.
func (n *Noun[T]) Create(o *T) Change {
	return Change{Op: OpCreate, Kind: n.Kind, ID: n.Head(o).ID, Object: o}
}

// Update writes an object. The change expects the version with which o was read.
func (n *Noun[T]) Update(o *T) Change {
	h := n.Head(o)
	return Change{Op: OpUpdate, Kind: n.Kind, ID: h.ID, Expect: h.Meta.Version, Object: o}
}

// Delete deletes an object. The change expects the version with which o was read.
func (n *Noun[T]) Delete(o *T) Change {
	h := n.Head(o)
	return Change{Op: OpDelete, Kind: n.Kind, ID: h.ID, Expect: h.Meta.Version}
}

// Get returns the object with an id, or nil.
func (n *Noun[T]) Get(v View, id string) *T { return n.in(v.tables).get(id) }

// Named returns the object with a name, or nil.
func (n *Noun[T]) Named(v View, name string) *T { return n.in(v.tables).named(name) }

// List returns all objects, sorted by id.
func (n *Noun[T]) List(v View) []*T { return n.in(v.tables).list() }

// in returns the noun's table.
func (n *Noun[T]) in(t *tables) *objects[T] { return t.byKind[n.Kind].(*objects[T]) }

// Row is a Noun of any type.
type Row interface {
	kind() Kind
	empty() table
}

func (n *Noun[T]) kind() Kind   { return n.Kind }
func (n *Noun[T]) empty() table { return newObjects(n) }
