package gateways

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestGatewayStorage(t *testing.T) {
	s, start := newState(t), time.Now()
	accepted := func(err error) bool { return err == nil }
	for i, c := range []struct {
		after time.Duration
		req   nodeapi.StorageRequest
		want  func(error) bool
	}{
		{0, nodeapi.StorageRequest{Op: nodeapi.StorageLock, Key: "x", Holder: "a"}, accepted},
		{20 * time.Second, nodeapi.StorageRequest{Op: nodeapi.StorageLock, Key: "x", Holder: "a"}, accepted},
		{40 * time.Second, nodeapi.StorageRequest{Op: nodeapi.StorageUnlock, Key: "x", Holder: "b"}, accepted},
		{40 * time.Second, nodeapi.StorageRequest{Op: nodeapi.StorageLock, Key: "x", Holder: "b"}, errdefs.IsConflict},
		{time.Minute, nodeapi.StorageRequest{Op: nodeapi.StorageLock, Key: "x", Holder: "b"}, accepted},
		{-time.Hour, nodeapi.StorageRequest{Op: nodeapi.StorageLock, Key: "x", Holder: "c"}, accepted}, // a leader with another clock
		{0, nodeapi.StorageRequest{Op: nodeapi.StorageLock, Key: "y", Holder: "c"}, accepted},
		{0, nodeapi.StorageRequest{Op: nodeapi.StoragePut, Key: "a/1", Data: []byte("1")}, accepted},
		{0, nodeapi.StorageRequest{Op: nodeapi.StoragePut, Key: "a/2", Data: make([]byte, feed.MaxFile)}, accepted},
		{0, nodeapi.StorageRequest{Op: nodeapi.StoragePut, Key: "a/1"}, accepted},
		{0, nodeapi.StorageRequest{Op: nodeapi.StoragePut, Key: "b"}, accepted},
		{0, nodeapi.StorageRequest{Op: nodeapi.StorageDelete, Key: "missing"}, accepted},
		{0, nodeapi.StorageRequest{Op: nodeapi.StoragePut, Key: "c", Data: make([]byte, feed.MaxFile+1)}, errdefs.IsInvalidArgument},
		{0, nodeapi.StorageRequest{Op: nodeapi.StoragePut}, errdefs.IsInvalidArgument},
	} {
		changes, err := storageChanges(s.View(), c.req, start.Add(c.after))
		if !c.want(err) {
			t.Fatalf("request %d, %s %s: %v", i, c.req.Op, c.req.Key, err)
		}
		if len(changes) > 0 {
			s.apply(changes...)
		}
	}
	v := s.View()
	if locks := store.GatewayLocks.List(v); len(locks) != 1 {
		t.Errorf("%d locks: the one that has expired was not deleted", len(locks))
	}
	if files := filesBelow(v, "a/"); len(files) != 2 || files[0].Version <= files[1].Version {
		t.Errorf("%d files below a/, or the last write has not the highest version", len(files))
	}
}

func TestADrillGivesNoLockForOrders(t *testing.T) {
	s := newState(t)
	c := *s.View().Cluster()
	c.Drill = true
	s.apply(store.PutCluster(&c))
	if _, err := storageChanges(s.View(), nodeapi.StorageRequest{Op: nodeapi.StorageLock, Key: certstatus.QueueLock(0), Holder: "a"}, time.Now()); err == nil {
		t.Error("a gateway got the lock")
	}
}
