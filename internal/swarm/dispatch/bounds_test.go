package dispatch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// TestHugeHello: a huge description from one worker does not prevent writes for other
// nodes.
func TestHugeHello(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, _, n2 := oneLeader(w)
		control := strings.Repeat("\x01", 3900<<10)
		cc := w.stranger(t, "m1:2377", w.identity("w1", worker, 0).ClientTLS(pki.ProtoRPC, ""))
		for name, d := range map[string]*swarm.NodeDescription{
			"a label":     {Engine: swarm.EngineDescription{Labels: map[string]string{"x": control}}},
			"many labels": {Engine: swarm.EngineDescription{Labels: many(5000)}},
			"a name":      {Hostname: control[:maxText+1]},
		} {
			if err := opened(t, cc, "Session", &fromNode{Hello: &Hello{Description: d}}); err == nil || !strings.Contains(err.Error(), "more than") && !strings.Contains(err.Error(), "larger than") {
				t.Errorf("%s: %v", name, err)
			}
		}
		n2.stop()
		settle(time.Minute)
		if w.state("w2") != swarm.NodeStateDown {
			t.Errorf("a node that is gone is %v", w.state("w2"))
		}
	})
}

func many(n int) map[string]string {
	out := map[string]string{}
	for i := range n {
		out[fmt.Sprint(i)] = ""
	}
	return out
}

// TestOversizedWriteIsDropped checks that the write is dropped and that the others succeed.
func TestOversizedWriteIsDropped(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		m1, _, _ := oneLeader(w)
		w.service("web", "")
		for i := range 20 {
			w.task(fmt.Sprint("t", i), "web", "w1", "", byte(i+1))
		}
		before := w.entries()
		l := m1.lead.Load()
		for i := range 20 {
			st := cluster.Status{State: cluster.StateRunning, Message: strings.Repeat("x", 200<<10)}
			if i == 7 {
				st.Message = strings.Repeat("x", store.MaxEntry)
			}
			l.writer.status(fmt.Sprint("t", i), st)
		}
		l.writer.node("w1", func(n *cluster.Node) bool {
			n.Description = &swarm.NodeDescription{Hostname: strings.Repeat("x", store.MaxEntry)}
			return true
		})
		l.writer.node("w2", func(n *cluster.Node) bool { n.Status.Message = "written"; return true })
		settle(time.Minute)
		for i := range 20 {
			if got := w.store.View().Task(fmt.Sprint("t", i)).Status.State; (got == cluster.StateRunning) == (i == 7) {
				t.Errorf("task %d is %v", i, got)
			}
		}
		if w.store.View().Node("w2").Status.Message != "written" {
			t.Error("the other node's record was not written")
		}
		if n := w.entries() - before; n < 4 || n > 30 {
			t.Errorf("4 MB took %d entries", n)
		}
	})
}

// TestStatusesAreTruncated: a node keeps its session however long and many its task statuses
// are.
func TestStatusesAreTruncated(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		w.service("web", "")
		ports := make([]swarm.PortConfig, 1024)
		for i := range ports {
			ports[i] = swarm.PortConfig{Name: strings.Repeat("n", 1000), TargetPort: uint32(i), PublishedPort: 60000, PublishMode: "host", Protocol: "tcp"}
		}
		for i := range 20 {
			id := fmt.Sprint("t", i)
			w.task(id, "web", "w1", "", byte(i+1))
			n1.observe(id, cluster.Status{State: cluster.StateRunning, Message: strings.Repeat("m", 100<<10), Err: strings.Repeat("e", 100<<10), Ports: ports})
		}
		settle(time.Minute)
		for i := range 20 {
			if st := w.store.View().Task(fmt.Sprint("t", i)).Status; st.State != cluster.StateRunning || len(st.Ports) != len(ports) {
				t.Fatalf("task %d is %v with %d ports; losses %v", i, st.State, len(st.Ports), n1.losses())
			}
		}
		if l := n1.losses(); len(l) > 0 {
			t.Errorf("sessions were lost: %v", l)
		}
	})
}

// TestNodeTextsArePrintable checks that texts from a node have no control characters, since clients print
// them to terminals.
func TestNodeTextsArePrintable(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		w.service("web", "")
		w.task("t1", "web", "w1", "", 1)
		n1.observe("t1", cluster.Status{State: cluster.StateRunning, Err: "a\x1b[2J\nb"})
		n2.stop()
		const name, plain = "h\x1b]0;x\a\u009b", "h?]0;x??"
		d := &swarm.NodeDescription{Hostname: name, Engine: swarm.EngineDescription{
			EngineVersion: name, Labels: map[string]string{name: name}, Plugins: []swarm.PluginDescription{{Type: "Volume", Name: name}}}}
		cc := w.stranger(t, "m1:2377", w.identity("w2", worker, 0).ClientTLS(pki.ProtoRPC, ""))
		if err := opened(t, cc, "Session", &fromNode{Hello: &Hello{Description: d}}); errdefs.IsInvalidArgument(err) {
			t.Fatal(err)
		}
		got := w.store.View().Node("w2").Description
		if got.Hostname != plain || got.Engine.EngineVersion != plain || got.Engine.Labels[plain] != plain || got.Engine.Plugins[0].Name != plain {
			t.Errorf("node description = %+v, want control characters replaced", *got)
		}
		if got := w.store.View().Task("t1").Status.Err; got != "a?[2J\nb" {
			t.Errorf("task error = %q, want control characters replaced", got)
		}
	})
}

// TestABusyNodeKeepsItsSession covers a node with more status changes than the manager's rate limit
// allows.
func TestABusyNodeKeepsItsSession(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		w.service("web", "")
		for i := range 100 {
			w.task(fmt.Sprint("t", i), "web", "w1", "", byte(i+1))
		}
		for i := range 12000 {
			n1.observe(fmt.Sprint("t", i%100), cluster.Status{State: cluster.StatePreparing, Message: fmt.Sprint("layer ", i)})
			time.Sleep(3 * time.Millisecond)
		}
		settle(time.Second)
		if l := n1.losses(); len(l) > 0 {
			t.Errorf("sessions were lost: %v", l)
		}
		if got := w.store.View().Task("t99").Status.Message; got != "layer 11999" {
			t.Errorf("last status message = %q, want layer 11999", got)
		}
	})
}

// TestAttachmentsAreBounded checks the limits of their names, their number and their rate.
func TestAttachmentsAreBounded(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		w.network("open", false)
		for _, names := range [][]string{{strings.Repeat("x", 14<<10)}, {strings.Repeat("x", 254)}, slices.Repeat([]string{"x"}, 257)} {
			if _, err := n1.client.Attach(t.Context(), AttachRequest{Network: "open", Names: names}); !errdefs.IsInvalidArgument(err) && !errdefs.IsResourceExhausted(err) {
				t.Errorf("%d names of %d bytes: %v", len(names), len(names[0]), err)
			}
		}
		start := time.Now()
		for range 400 {
			if _, err := n1.client.Attach(t.Context(), AttachRequest{Network: "none"}); !errdefs.IsNotFound(err) {
				t.Fatal(err)
			}
		}
		if d := time.Since(start); d < 5*time.Second {
			t.Errorf("400 attachments were asked for in %v", d)
		}
		for i := range maxAttachments {
			w.write(store.CreateTask(&cluster.Task{
				ID: fmt.Sprint("a", i), NodeID: "w1", Desired: cluster.StateRunning,
				Attach:   &cluster.Attach{NetworkID: "open", ContainerID: fmt.Sprint("c", i)},
				Networks: []cluster.Attachment{{NetworkID: "open"}},
			}))
		}
		if _, err := n1.client.Attach(t.Context(), AttachRequest{Network: "open"}); !errdefs.IsResourceExhausted(err) {
			t.Errorf("one attachment too many: %v", err)
		}
		// Nothing allocates addresses here, so an admitted call times out.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := n1.client.Attach(ctx, AttachRequest{Network: "open", ContainerID: "c0"}); errdefs.IsResourceExhausted(err) {
			t.Errorf("an attachment that replaces another: %v", err)
		}
		if w.store.View().Task("a0") != nil {
			t.Error("the replaced attachment is still there")
		}
	})
}

// TestUnauthenticatedClientsAreLimited checks that a client without a certificate has one request at a
// time, with a short timeout.
func TestUnauthenticatedClientsAreLimited(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		oneLeader(w)
		cc := w.stranger(t, "m1:2377", nobody(pki.ProtoRPC))
		began := make(chan error, 200)
		var all sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for range cap(began) {
			all.Go(func() {
				st, err := cc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, clusterport.Method("Issue"))
				if err != nil {
					return
				}
				began <- nil
				_ = st.RecvMsg(new(empty)) // and never sends anything
				began <- clusterport.FromGRPC(err)
			})
		}
		settle(time.Second)
		if len(began) != 1 {
			t.Errorf("an unauthenticated client has %d requests open, want 1", len(began))
		}
		time.Sleep(clusterport.UnauthenticatedTimeout)
		if len(began) < 2 {
			t.Error("an unfinished request of an unauthenticated client does not time out")
		}
		cancel()
		all.Wait()
	})
}
