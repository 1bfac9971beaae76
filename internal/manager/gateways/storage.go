package gateways

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Limits of the gateway's storage, besides those of package feed.
const (
	maxGatewayLocks = 4096
	maxGatewayKey   = 1024 // also for the holder of a lock
)

// filesBelow returns the files of the gateway whose keys begin with prefix, sorted. The list must not be changed.
func filesBelow(v store.View, prefix string) []*cluster.GatewayFile {
	all := store.GatewayFiles.List(v)
	first, _ := slices.BinarySearchFunc(all, prefix, func(f *cluster.GatewayFile, key string) int { return strings.Compare(f.ID, key) })
	end := first
	for end < len(all) && strings.HasPrefix(all[end].ID, prefix) {
		end++
	}
	return all[first:end]
}

// gatewayMayRead reports whether gateways may read a file. Keys are not cleaned like paths, so one such as
// x/../local/root.key cannot reach the private key of the root.
func gatewayMayRead(key string) bool {
	return key == certstatus.RootKey || !strings.HasPrefix(key, certstatus.RootPrefix)
}

// rootDenied returns the error for a file of the local CA's root.
func rootDenied(key string) error {
	return errs.Deniedf("file %.255q belongs to the managers, which issue the certificates of the local CA", key)
}

// read answers a gateway. Package dispatch has checked that its node may ask.
func (a *API) read(_ context.Context, r nodeapi.StorageRequest) (files []cluster.GatewayFile, err error) {
	v := a.calls.Store.View()
	if r.Op == nodeapi.StorageGet {
		if !gatewayMayRead(r.Key) {
			return nil, rootDenied(r.Key)
		}
		f := store.GatewayFiles.Get(v, r.Key)
		if f == nil {
			return nil, errs.NotFoundf("file %.255q not found", r.Key)
		}
		return []cluster.GatewayFile{*f}, nil
	}
	for _, f := range filesBelow(v, r.Key) {
		if f.Version > r.After && gatewayMayRead(f.ID) {
			files = append(files, cluster.GatewayFile{ID: f.ID, Meta: f.Meta})
		}
	}
	return files, nil
}

// write changes a file or a lock for a gateway. It returns no files.
func (a *API) write(ctx context.Context, r nodeapi.StorageRequest) ([]cluster.GatewayFile, error) {
	for {
		changes, err := storageChanges(a.calls.Store.View(), r, time.Now())
		if err != nil {
			return nil, err
		}
		// Without a write, nothing proves that the state is current: this manager may not lead any more.
		if len(changes) == 0 {
			if a.raft.VerifyLeader(ctx) != nil {
				return nil, errs.ErrNotLeader
			}
			return nil, nil
		}
		err = a.raft.Propose(ctx, changes...)
		if raced := errors.Is(err, errs.ErrStale) || errdefs.IsAlreadyExists(err); !raced || ctx.Err() != nil {
			return nil, calls.DockerError(err)
		}
	}
}

// storageChanges returns the changes that a request asks for.
func storageChanges(v store.View, r nodeapi.StorageRequest, now time.Time) ([]store.Change, error) {
	if r.Key == "" || !utf8.ValidString(r.Key) || max(len(r.Key), len(r.Holder)) > maxGatewayKey || len(r.Data) > feed.MaxFile {
		return nil, errs.Invalidf("a key must have 1 to %d bytes, and a file at most %d", maxGatewayKey, feed.MaxFile)
	}
	if strings.HasPrefix(r.Key, certstatus.RootPrefix) {
		return nil, rootDenied(r.Key)
	}
	switch r.Op {
	case nodeapi.StoragePut:
		return putFile(v, r.Key, r.Data)
	case nodeapi.StorageDelete:
		if f := store.GatewayFiles.Get(v, r.Key); f != nil {
			return []store.Change{store.GatewayFiles.Delete(f)}, nil
		}
	case nodeapi.StorageLock:
		// Each order, and each change of the account, needs a lock. The queue after those of the CA only writes statuses.
		if v.Cluster().InDrill() && r.Key != certstatus.QueueLock(certstatus.Queues) {
			return nil, errs.Conflictf("the swarm is a drill, and orders no certificates")
		}
		return acquireLock(v, r.Key, r.Holder, now)
	case nodeapi.StorageUnlock:
		if l := store.GatewayLocks.Get(v, r.Key); l != nil && l.Holder == r.Holder {
			return []store.Change{store.GatewayLocks.Delete(l)}, nil
		}
	default:
		return nil, errs.Invalidf("unknown operation %.64q", r.Op)
	}
	return nil, nil
}

func putFile(v store.View, key string, data []byte) ([]store.Change, error) {
	count, size := 1, len(data)
	for _, f := range store.GatewayFiles.List(v) {
		if f.ID != key {
			count, size = count+1, size+len(f.Data)
		}
	}
	if count > feed.MaxFiles || size > feed.MaxBytes {
		return nil, feed.ErrFull
	}
	f := &cluster.GatewayFile{ID: key, Data: data}
	if old := store.GatewayFiles.Get(v, key); old != nil {
		f.Meta = old.Meta
		return []store.Change{store.GatewayFiles.Update(f)}, nil
	}
	return []store.Change{store.GatewayFiles.Create(f)}, nil
}

// acquireLock returns the changes that acquire or renew a lock. They also delete some locks that have expired.
func acquireLock(v store.View, name, holder string, now time.Time) (changes []store.Change, err error) {
	// A lock that ends far in the future counts as expired: a leader whose clock was wrong has written it.
	expired := func(l *cluster.GatewayLock) bool {
		return !now.Before(l.Expires) || l.Expires.Sub(now) > 3*feed.LockTime
	}
	all := store.GatewayLocks.List(v)
	for _, l := range all {
		if l.ID != name && expired(l) && len(changes) < 16 {
			changes = append(changes, store.GatewayLocks.Delete(l))
		}
	}
	l := &cluster.GatewayLock{ID: name, Holder: holder, Expires: now.Add(feed.LockTime).UTC()}
	switch old := store.GatewayLocks.Get(v, name); {
	case old == nil && len(all)-len(changes) >= maxGatewayLocks:
		return nil, errdefs.ErrResourceExhausted.WithMessage(fmt.Sprintf("the gateways hold %d locks", maxGatewayLocks))
	case old == nil:
		return append(changes, store.GatewayLocks.Create(l)), nil
	case old.Holder != holder && !expired(old):
		return nil, errs.Conflictf("lock %s is held by %s", name, old.Holder)
	default:
		l.Meta = old.Meta
		return append(changes, store.GatewayLocks.Update(l)), nil
	}
}

// deleteFiles deletes files of the gateway, in Raft entries of a limited size.
func (a *API) deleteFiles(ctx context.Context, files []*cluster.GatewayFile) error {
	for part := range slices.Chunk(files, 500) {
		err := a.calls.Edit(ctx, func(v store.View) (changes []store.Change, _ error) {
			for _, f := range part {
				if f = store.GatewayFiles.Get(v, f.ID); f != nil {
					changes = append(changes, store.GatewayFiles.Delete(f))
				}
			}
			return changes, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
