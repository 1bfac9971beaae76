// Package feed defines what the gateway and the daemon of its node exchange: the services to route, the
// requests that they got, and the files of certificates. The daemon serves it below /skep/gateway.
package feed

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/containerd/errdefs"
)

// Update is a change of what the gateway serves.
type Update struct {
	// Version identifies the update in Source.Applied.
	Version uint64
	// Complete means that the update replaces everything before it. The first one of a stream is complete.
	Complete bool      `json:",omitempty"`
	Services []Service `json:",omitempty"` // new and changed ones
	Removed  []string  `json:",omitempty"` // ids of services
	// Certificates has all certificates from secrets. If it is nil, they have not changed.
	Certificates *[]Certificate `json:",omitempty"`
	// StorageVersion is the highest File.Version in the Storage.
	StorageVersion uint64 `json:",omitempty"`
	// Checks are run after the update is applied, and each is answered with Source.Checked.
	Checks []SiteCheck `json:",omitempty"`
}

// Service is a service that has routes.
type Service struct {
	ID, Name string
	// Created decides between services that claim the same requests: the older one gets them.
	Created time.Time
	// Compiled is an encoded route.Service.
	Compiled []byte `json:",omitempty"`
	// Backends are the tasks that serve.
	Backends []Backend `json:",omitempty"`
	// Lost are the ids of the tasks whose nodes are down. Their open requests end at once.
	Lost []string `json:",omitempty"`
	// Counted means that the number of replicas depends on the requests, so Source.Report is called for them.
	Counted bool `json:",omitempty"`
	// Interrupted means that no task serves during an update or rollback, so requests wait longer.
	Interrupted bool `json:",omitempty"`
	// Stopped means that no task will come, so requests do not wait.
	Stopped bool `json:",omitempty"`
	// Maintenance is that of the service's stack.
	Maintenance Maintenance `json:",omitzero"`
}

// Maintenance says whether visitors get status 503 and a page in place of a service. A SiteCheck still reaches its tasks.
type Maintenance struct {
	On bool `json:",omitempty"`
	// Page is HTML. If it is empty, the gateway has a plain one.
	Page string `json:",omitempty"`
}

// Backend is a task of a service.
type Backend struct {
	Task string
	Addr netip.Addr
	// Version is the version of the service's spec that the task has.
	Version uint64 `json:",omitempty"`
}

// Certificate is a secret with a certificate chain and its key.
type Certificate struct {
	Secret string // its name
	PEM    []byte
}

// Load is the use of a service on this node.
type Load struct {
	Service  string // id
	Requests uint64 // that began since the last report
	Open     int    // requests that have not ended, including those that wait for a task
}

// DrainTime is how long a task or gateway that is being replaced stays for its open requests at most.
const DrainTime = 5 * time.Minute

// MaxBusy is the maximum number of tasks in a call of Source.Applied.
const MaxBusy = 1000

// Source is the daemon of the node.
type Source interface {
	// Watch calls apply for each update, one at a time, until the stream breaks or ctx ends.
	Watch(ctx context.Context, apply func(Update)) error
	// Applied says that the backends that the updates up to version removed get no new requests. busy has the ids of
	// those tasks that still have open requests other than streams, at most MaxBusy. The others may stop.
	Applied(ctx context.Context, version uint64, busy []string) error
	// Report passes on the load of counted services. It is called once a second while they have any, and at once
	// when a request finds no backend.
	Report(ctx context.Context, load []Load) error
	// Keep passes on requests of one service that have failed or were slow.
	Keep(ctx context.Context, requests []KeptRequest) error
	// Checked passes on the result of one of Update.Checks.
	Checked(ctx context.Context, answer SiteAnswer) error
}

// Leader runs the calls that package gateways registers below nodeapi.GatewayCalls.
type Leader interface {
	// Call sends a request of at most MaxFile bytes, and decodes the answer unless that is nil. A call must end within
	// three seconds, and may be repeated. Errors are those of Storage.
	Call(ctx context.Context, name string, request, answer any) error
}

// File is an entry of the Storage.
type File struct {
	Key      string // a path with slashes
	Data     []byte `json:",omitempty"`
	Modified time.Time
	// Version is higher after each write than that of any file before it.
	Version uint64
}

// Storage holds the files that all gateways share, in the state of the swarm. Reads see all writes that have
// returned. Errors are those of containerd/errdefs: not found, conflict, and unavailable while there is no leader.
// The leader hides the key of the local authority, and refuses changes of its root; see status.RootPrefix.
type Storage interface {
	Get(ctx context.Context, key string) (File, error)
	// List returns the files whose key begins with prefix and whose version is higher than after, without
	// their data, sorted by key.
	List(ctx context.Context, prefix string, after uint64) ([]File, error)
	// Put writes a file of at most MaxFile bytes.
	Put(ctx context.Context, key string, data []byte) error
	// Delete removes a file if it exists.
	Delete(ctx context.Context, key string) error
	// Lock acquires or renews a lock for LockTime. It returns a conflict at once if another holder has it. Locks
	// survive a change of the leader.
	Lock(ctx context.Context, name, holder string) error
	// Unlock releases a lock if holder has it.
	Unlock(ctx context.Context, name, holder string) error
}

// Limits of the Storage. A host name takes about four files and 5 KB.
const (
	MaxFile  = 64 << 10
	MaxFiles = 50_000
	MaxBytes = 128 << 20
	LockTime = 30 * time.Second
)

// ErrFull is the error for a file that would exceed MaxFiles or MaxBytes.
var ErrFull = errdefs.ErrResourceExhausted.WithMessage(
	fmt.Sprintf("the storage of the gateway is full: it holds %d files or %d MB", MaxFiles, MaxBytes>>20))
