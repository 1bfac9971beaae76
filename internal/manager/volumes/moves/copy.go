package moves

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"sync"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Passes are repeated while the tasks run, until one copies less than smallPass bytes or more than half of what the one
// before has copied, and at most maxPasses times.
const (
	maxPasses = 5
	smallPass = 16 << 20
)

func (r *run) copyWhileRunning(ctx context.Context) error {
	// An older node cannot measure. The receiver then only stops when its disk runs short.
	reply, _ := r.Nodes.Call(ctx, r.Store.View().Node(r.t.From), datacall.Request{Op: datacall.Measure, Volumes: r.t.Volumes}, nil, nil)
	r.progress.total.Store(reply.Size)
	for before := int64(math.MaxInt64); r.passes < maxPasses; {
		changed, err := r.pass(ctx, false)
		if err != nil || changed < smallPass || changed > before/2 {
			return err
		}
		before = changed
	}
	return nil
}

// pass copies what has changed in all volumes since the last pass, and returns the number of bytes. sealed marks the
// last pass, after the tasks have stopped and the volumes are sealed.
func (r *run) pass(ctx context.Context, sealed bool) (changed int64, err error) {
	t := *r.t
	t.Volumes = slices.Clone(t.Volumes)
	for i := range t.Volumes {
		req := datacall.Request{Transfer: t.ID, Volumes: t.Volumes[i : i+1], Pass: r.passes, Still: sealed}
		if r.passes == 0 && i == 0 {
			req.Size = r.progress.total.Load()
		}
		reply, err := r.relay(ctx, req)
		if err != nil {
			return 0, err
		}
		changed += reply.Changed
		if reply.Labels[cluster.LabelStack] != t.Volumes[i].Labels[cluster.LabelStack] {
			return 0, fmt.Errorf("volume %s has been replaced by that of another stack", t.Volumes[i].Name)
		}
		t.Volumes[i].Labels = reply.Labels // the node sends all labels; the swarm's state has only some
	}
	r.t = &t
	r.passes++
	return changed, nil
}

// relay passes one volume's stream from node to node. Nodes open no port, so it goes through the leader.
func (r *run) relay(ctx context.Context, req datacall.Request) (datacall.Reply, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	v, send, receive := r.Store.View(), req, req
	send.Op, receive.Op = datacall.Send, datacall.Receive
	in, out := io.Pipe()
	defer context.AfterFunc(ctx, func() { in.CloseWithError(context.Cause(ctx)) })()
	var receiving sync.WaitGroup
	receiving.Go(func() {
		if _, err := r.Nodes.Call(ctx, v.Node(r.t.To), receive, in, nil); err != nil {
			cancel(err)
		}
		in.Close()
	})
	reply, err := r.Nodes.Call(ctx, v.Node(r.t.From), send, nil, writerFunc(func(p []byte) (int, error) {
		r.progress.copied.Add(int64(len(p)))
		return out.Write(p)
	}))
	if err != nil {
		cancel(err)
	}
	out.CloseWithError(err)
	receiving.Wait()
	return reply, context.Cause(ctx)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// fetch has the node restore the volumes of a backup, and verify them.
func (r *run) fetch(ctx context.Context) error {
	v := r.Store.View()
	b := store.Backups.Get(v, r.t.Backup)
	if b == nil || v.Target(b.Target) == nil {
		return errors.New("the backup or its target has been removed")
	}
	// Only the size of the whole backup is known.
	if len(r.t.Volumes) == len(b.Volumes) {
		r.progress.total.Store(b.Size)
	}
	req := datacall.Request{
		Op: datacall.Fetch, Transfer: r.t.ID, Volumes: r.t.Volumes, Snapshot: b.Snapshot, Repository: v.Target(b.Target).Repository(b.Repository),
	}
	_, err := r.Nodes.Call(ctx, v.Node(r.t.To), req, nil, writerFunc(func(p []byte) (int, error) {
		// Each write is the number of bytes restored so far.
		copied, err := strconv.ParseInt(string(p), 10, 64)
		r.progress.copied.Store(copied)
		return len(p), err
	}))
	return err
}
