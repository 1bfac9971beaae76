package images

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// settleTime is the pause after a change. Tasks usually make the second copy meanwhile.
	settleTime  = 3 * time.Second
	recheckTime = 10 * time.Minute // users can remove images
	retryTime   = 30 * time.Second
	passSurvey  = 30 * time.Second // for the nodes' lists of images in a pass
	copyTime    = time.Hour
	maxTried    = 3 // nodes for one copy in a pass
)

// Run keeps each needed image that no registry has on two nodes, until ctx ends.
func (t *Tracker) Run(ctx context.Context) error {
	defer t.Health.Replace(health.ImageCopy, nil)
	wake, stop := t.Store.Watch(store.KindService, store.KindConfig, store.KindNode)
	defer stop()
	var (
		last []string // the images and nodes of the last pass
		due  <-chan time.Time
	)
	for reconcile.Sleep(ctx, settleTime) {
		v := t.Store.View()
		refs := slices.DeleteFunc(t.needs.list(v), func(ref string) bool { return digestOf(ref) == "" })
		inputs := slices.Clone(refs)
		for _, n := range v.Nodes() {
			if n.Up() {
				inputs = append(inputs, n.ID)
			}
		}
		if !slices.Equal(inputs, last) {
			last, due = inputs, nil
			if interval := t.pass(ctx, v, refs); interval > 0 {
				due = time.After(interval)
			}
		}
		select {
		case <-wake:
		case <-due:
			last = nil
		case <-ctx.Done():
		}
	}
	return nil
}

// pass makes the copies that are missing. It returns the time until the next pass, or 0 if there is nothing to keep.
func (t *Tracker) pass(ctx context.Context, v store.View, refs []string) time.Duration {
	failed := map[string]string{}
	defer func() { t.Health.Replace(health.ImageCopy, failed) }()
	if len(refs) == 0 {
		return 0
	}
	uses := func(node, ref string) bool { return usesImage(v, node, ref) }
	for _, s := range plan(v.Nodes(), t.survey(ctx, v.Nodes(), refs, passSurvey), uses) {
		if err := t.copy(ctx, s); err != nil && ctx.Err() == nil {
			failed[s.ref] = err.Error()
		}
	}
	if len(failed) > 0 {
		return retryTime
	}
	return recheckTime
}

// copy has one of the candidates fetch an image.
func (t *Tracker) copy(ctx context.Context, s shortage) (err error) {
	ctx, cancel := context.WithTimeout(ctx, copyTime)
	defer cancel()
	defer t.permitCopy("", "")
	for _, n := range s.candidates[:min(len(s.candidates), maxTried)] {
		t.permitCopy(n.ID, s.ref)
		if _, err = t.ask(ctx, n.ID, nodeapi.ImageRequest{Refs: []string{s.ref}, Copy: s.platform}); err == nil {
			t.Log.Info("image copied to a second node", "image", s.ref, "node", n.ID)
			return nil
		}
		err = fmt.Errorf("node %s: %.500s", n.Hostname(), err)
	}
	return err
}

// permitCopy lets a node fetch an image for which it has no task; see check. Empty arguments withdraw the permission.
func (t *Tracker) permitCopy(node, ref string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.copying = [2]string{node, ref}
}
