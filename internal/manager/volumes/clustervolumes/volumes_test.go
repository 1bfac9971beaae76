package clustervolumes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// stage is a store with a running loop and plugins that record their calls.
type stage struct {
	t     *testing.T
	s     *store.Store
	mu    sync.Mutex
	index uint64
	said  []string
	err   map[string]error // by operation and volume
	hang  string           // a driver that does not answer
}

func (g *stage) propose(_ context.Context, cs ...store.Change) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.index++
	return g.s.Apply(g.index, store.Entry{At: time.Now(), Changes: cs})
}

func (g *stage) do(cs ...store.Change) {
	g.t.Helper()
	if err := g.propose(g.t.Context(), cs...); err != nil {
		g.t.Fatal(err)
	}
	synctest.Wait()
}

func (g *stage) asked(ctx context.Context, deed string, v *nodeapi.WantedVolume) error {
	if v.Driver == g.hang {
		<-ctx.Done()
		return ctx.Err()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.said = append(g.said, strings.TrimSpace(deed+" "+v.Name+" "+v.Node))
	return g.err[deed+" "+v.Name]
}

func (g *stage) Create(ctx context.Context, v *nodeapi.WantedVolume, _ *volume.CreateRequest) (*volume.Info, error) {
	return &volume.Info{VolumeID: "p-" + v.Name}, g.asked(ctx, "create", v)
}
func (g *stage) Delete(ctx context.Context, v *nodeapi.WantedVolume) error {
	return g.asked(ctx, "delete", v)
}
func (g *stage) Publish(ctx context.Context, v *nodeapi.WantedVolume) (map[string]string, error) {
	return map[string]string{"for": v.Node}, g.asked(ctx, "publish", v)
}
func (g *stage) Unpublish(ctx context.Context, v *nodeapi.WantedVolume) error {
	return g.asked(ctx, "unpublish", v)
}

// heard checks the calls to plugins since the last check, in any order.
func (g *stage) heard(want ...string) {
	g.t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	slices.Sort(g.said)
	slices.Sort(want)
	if !slices.Equal(g.said, want) {
		g.t.Errorf("plugins were asked %q, want %q", g.said, want)
	}
	g.said = nil
}

func (g *stage) volume(name, driver string, scope volume.Scope) {
	g.do(store.Volumes.Create(&cluster.Volume{ID: name, Spec: &volume.CreateRequest{Name: name, Driver: driver, ClusterVolumeSpec: &volume.ClusterVolumeSpec{
		Availability: volume.AvailabilityActive, AccessMode: &volume.AccessMode{Scope: scope, MountVolume: &volume.TypeMount{}},
	}}}))
}

func (g *stage) task(id, node, vol string) {
	g.do(store.CreateTask(&cluster.Task{ID: id, ServiceID: "s", SpecVersion: g.s.View().Service("s").SpecVersion, NodeID: node, Desired: cluster.StateRunning, Volumes: []string{vol}, Status: cluster.Status{State: cluster.StateAssigned}}))
}

func (g *stage) end(id string) {
	g.do(store.SetStatus(id, cluster.Status{State: cluster.StateShutdown}))
}

// at returns the nodes of a volume and the state on each.
func (g *stage) at(vol, want string) {
	g.t.Helper()
	var got []string
	o := store.Volumes.Get(g.s.View(), vol)
	if o != nil {
		for _, p := range o.Published {
			got = append(got, p.NodeID+" "+string(p.State))
		}
	}
	if strings.Join(got, ", ") != want {
		g.t.Errorf("%s is at %q, want %q", vol, got, want)
	}
}

func play(t *testing.T, f func(*stage)) {
	synctest.Test(t, func(t *testing.T) {
		g := &stage{t: t, s: store.New(), err: map[string]error{}}
		for _, id := range []string{"a", "b"} {
			d := &swarm.NodeDescription{CSIInfo: []swarm.NodeCSIInfo{{PluginName: "shelf", NodeID: "at-" + id}}}
			g.do(store.Nodes.Create(&cluster.Node{ID: id, Spec: &swarm.NodeSpec{}, Description: d}))
		}
		g.do(store.Services.Create(&cluster.Service{ID: "s", Spec: &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "s"}}}))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			ended <- (&Loop{Store: g.s, Propose: g.propose, Plugins: g, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
		}()
		synctest.Wait()
		f(g)
		if todo, _ := Plan(g.s.View(), usersOf(g.s.View())); len(todo) > 0 {
			t.Errorf("planning again yields %d writes", len(todo))
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func usersOf(v store.View) users {
	u := users{}
	for _, t := range v.Tasks() {
		u.follow(t, false)
	}
	return u
}

// TestAVolumeFollowsItsTasks checks that a single-node volume is unpublished from one node before it is
// published to the next.
func TestAVolumeFollowsItsTasks(t *testing.T) {
	play(t, func(g *stage) {
		g.volume("v", "shelf", volume.ScopeSingleNode)
		g.heard("create v")
		g.task("t1", "a", "v")
		g.heard("publish v at-a")
		g.at("v", "a published")
		c := *g.s.View().Task("t1")
		c.Desired = cluster.StateShutdown
		g.do(store.UpdateTask(&c))
		g.at("v", "a pending-node-unpublish")
		g.task("t2", "b", "v")
		g.heard()
		g.end("t1")
		g.heard("unpublish v at-a", "publish v at-b")
		g.at("v", "b published")
		g.do(store.Nodes.Delete(g.s.View().Node("b"))) // the plugin's id of the node is still needed
		g.end("t2")
		g.heard("unpublish v at-b")
		o := *store.Volumes.Get(g.s.View(), "v")
		o.PendingDelete = true
		g.do(store.Volumes.Update(&o))
		g.heard("delete v")
		if store.Volumes.Get(g.s.View(), "v") != nil {
			t.Error("the volume was not removed")
		}
	})
}

// TestPluginsThatFail: failed calls are repeated with growing delays, and the volume shows the
// error. A plugin that hangs does not delay others.
func TestPluginsThatFail(t *testing.T) {
	play(t, func(g *stage) {
		g.hang = "stuck"
		for i := range 2 * maxCalls {
			g.volume(fmt.Sprint("s", i), "stuck", volume.ScopeMultiNode)
		}
		g.volume("v", "shelf", volume.ScopeMultiNode)
		g.heard("create v")
		g.err["publish v"] = errors.New("no room")
		g.task("t1", "a", "v")
		g.heard("publish v at-a")
		if got := store.Volumes.Get(g.s.View(), "v").Err; got != "no room" {
			t.Errorf("volume error = %q, want the plugin's error", got)
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
		g.heard("publish v at-a", "publish v at-a", "publish v at-a") // after 1, 3 and 7 seconds
		delete(g.err, "publish v")
		g.task("t2", "b", "v")
		g.heard("publish v at-b")
		time.Sleep(time.Minute)
		synctest.Wait()
		g.heard("publish v at-a")
		g.at("v", "a published, b published")
		if got := store.Volumes.Get(g.s.View(), "v").Err; got != "" {
			t.Errorf("volume error = %q, want none", got)
		}
	})
}

// TestFailedUnpublishIsRetried checks that a single-node volume is not published to the next node until the
// plugin has unpublished it from the previous one.
func TestFailedUnpublishIsRetried(t *testing.T) {
	play(t, func(g *stage) {
		g.volume("v", "shelf", volume.ScopeSingleNode)
		g.task("t1", "a", "v")
		g.heard("create v", "publish v at-a")
		g.err["unpublish v"] = errors.New("node not found")
		g.end("t1")
		g.task("t2", "b", "v")
		time.Sleep(2 * minBackoff)
		synctest.Wait()
		g.heard("unpublish v at-a", "unpublish v at-a")
		g.mu.Lock()
		delete(g.err, "unpublish v")
		g.mu.Unlock()
		time.Sleep(maxBackoff)
		synctest.Wait()
		g.heard("unpublish v at-a", "publish v at-b")
		g.at("v", "b published")
	})
}
