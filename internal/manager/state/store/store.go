// Package store has the replicated state of the swarm: tables of the objects in package cluster.
// Only log entries change them, and readers get consistent views. The store is deterministic: the
// same entries result in the same tables on every manager. It uses no clock, no randomness and no
// I/O. Package raftlog applies the entries.
package store

import (
	"encoding/json"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// Kind identifies a table.
type Kind uint8

// Tables.
const (
	KindCluster Kind = 1
	KindNode    Kind = 2
	KindService Kind = 3
	KindTask    Kind = 4
	KindNetwork Kind = 5
	KindSecret  Kind = 6
	KindConfig  Kind = 7
	KindVolume  Kind = 8
	KindGrant   Kind = 9
	KindAudit   Kind = 10

	KindGatewayFile Kind = 11
	KindGatewayLock Kind = 12

	KindLocalVolume  Kind = 13
	KindTransfer     Kind = 14
	KindBackupTarget Kind = 15
	KindBackup       Kind = 16

	KindReceiver Kind = 17
	KindAlert    Kind = 18
	KindMute     Kind = 19

	KindPlugin Kind = 20
	KindStack  Kind = 21
	KindRunLog Kind = 22

	KindGoodVisit Kind = 23
	KindTimeline  Kind = 24
	KindRevision  Kind = 25
	KindAccount   Kind = 26

	KindBrokenPages Kind = 27

	kindLimit = 32 // all kinds are below it
)

// Op is the operation of a Change.
type Op uint8

// Operations. Status exists only for tasks.
const (
	OpCreate Op = 1
	OpUpdate Op = 2
	OpDelete Op = 3
	OpStatus Op = 4
)

// Change is one write. Expect is the version of the object that the writer has read, for tasks the
// one in DesiredVersion. If the object has changed since, the whole entry fails with errs.ErrStale. Zero
// accepts any version.
type Change struct {
	Op     Op
	Kind   Kind
	ID     string
	Expect uint64
	Task   *cluster.Task
	Status *cluster.Status
	Object any // other kinds: a pointer to the struct of the noun

	unread json.RawMessage // fields of Object that this version does not know
	logged json.RawMessage // logged form of a service
}

// Entry is one log entry. Either all its changes are applied or none. At is the time of the
// proposer, and the only time that the store uses.
type Entry struct {
	At      time.Time
	Changes []Change
}

// View is a consistent view of the store. Its objects and lists are shared and must not be
// changed; change a copy instead. Kinds without a method of their own are read through their noun,
// as in Secrets.Get(view, id).
type View struct{ *tables }

// Writers use the constructors below and those of the nouns. Updates and deletions expect the
// version with which their object was read.

// CreateTask creates a task with its first status.
func CreateTask(t *cluster.Task) Change {
	return Change{Op: OpCreate, Kind: KindTask, ID: t.ID, Task: t}
}

// UpdateTask writes all fields of a task except Status.
func UpdateTask(t *cluster.Task) Change {
	return Change{Op: OpUpdate, Kind: KindTask, ID: t.ID, Expect: t.DesiredVersion, Task: t}
}

// SetStatus writes the status of a task. Statuses that go back and those of deleted tasks are
// ignored without an error.
func SetStatus(taskID string, st cluster.Status) Change {
	return Change{Op: OpStatus, Kind: KindTask, ID: taskID, Status: &st}
}

// DeleteTask deletes a task.
func DeleteTask(t *cluster.Task) Change {
	return Change{Op: OpDelete, Kind: KindTask, ID: t.ID, Expect: t.DesiredVersion}
}

// PutCluster writes the cluster object. The first call creates it.
func PutCluster(o *cluster.Cluster) Change {
	return Change{Op: OpUpdate, Kind: KindCluster, ID: o.ID, Expect: o.Version, Object: o}
}
