package dispatch

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

func TestJoinByToken(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("m2", manager)
		m1 := w.manager("m1")
		w.manager("m2")
		join := func(token string) (*Issued, error) {
			return JoinSwarm(t.Context(), w.dial, "m2:2377", IssueRequest{Token: token, Availability: swarm.NodeAvailabilityDrain})
		}
		ca := w.store.View().Cluster().RootCA
		if _, err := join(ca.WorkerToken); !errors.Is(err, errdefs.ErrUnavailable) {
			t.Errorf("without a leader: %v", err)
		}
		w.lead(m1)
		for token, role := range map[string]swarm.NodeRole{ca.WorkerToken: worker, ca.ManagerToken: manager} {
			got, err := join(token)
			if err != nil {
				t.Fatal(err)
			}
			id, err := pki.NewIdentity("", got.Root, got.Cert, got.Key)
			if err != nil || id.Peer().Role != role || id.Peer().NodeID != got.NodeID || got.Manager != "m1:2377" {
				t.Errorf("%+v, %v", got, err)
			}
			n := w.store.View().Node(got.NodeID)
			if n == nil || n.Spec.Availability != swarm.NodeAvailabilityDrain || n.Spec.Role != role {
				t.Errorf("the store has %+v", n)
			}
		}
		before := len(w.store.View().Nodes())
		wrong := ca.WorkerToken[:len(ca.WorkerToken)-3] + "aaa"
		start := time.Now()
		_, err := join(wrong)
		if want := "rpc error: code = InvalidArgument desc = A valid join token is necessary to join this cluster"; err == nil || err.Error() != want || !errdefs.IsInvalidArgument(err) {
			t.Errorf("wrong secret: %v", err)
		}
		other := newRootFor(t)
		_, err = join(other)
		tok, _ := pki.ParseToken(other)
		if want := "remote CA does not match fingerprint. Expected: " + tok.Fingerprint(); err == nil || err.Error() != want {
			t.Errorf("another swarm's token: %v", err)
		}
		if _, err = join("foo"); err == nil || err.Error() != "invalid join token" {
			t.Errorf("no token: %v", err)
		}
		// Rotated away.
		c := *w.store.View().Cluster()
		c.RootCA.WorkerToken = pki.NewToken(w.root)
		w.write(store.PutCluster(&c))
		if _, err = join(ca.WorkerToken); !errdefs.IsInvalidArgument(err) {
			t.Errorf("rotated-out token: %v", err)
		}
		if d := time.Since(start); d > time.Second || len(w.store.View().Nodes()) != before {
			t.Errorf("refused after %v, %d nodes more", d, len(w.store.View().Nodes())-before)
		}
	})
}

func newRootFor(t *testing.T) string {
	t.Helper()
	r, err := pki.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return pki.NewToken(r)
}

func TestRenewal(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("w1", worker)
		w.lead(w.manager("m1"))
		id := w.identity("w1", worker, time.Hour)
		n := w.nodeAs(id, "m1:2377")
		settle(2 * time.Hour) // now it has expired
		if w.state("w1") != swarm.NodeStateReady {
			t.Error("a session should outlive its certificate")
		}
		node := *w.store.View().Node("w1")
		node.Spec = &swarm.NodeSpec{Role: manager, Availability: "active"}
		w.write(store.Nodes.Update(&node))
		settle(time.Second)
		if n.told().Role != manager {
			t.Errorf("the role sent to the node is %v, want manager", n.told().Role)
		}
		csr, key, err := pki.NewRequest()
		if err != nil {
			t.Fatal(err)
		}
		cert, err := n.client.Renew(t.Context(), csr)
		if err != nil {
			t.Fatal(err)
		}
		if err := id.Replace(cert, key); err != nil {
			t.Fatal(err)
		}
		settle(time.Second)
		if r := w.store.View().Node("w1").Role; r != manager {
			t.Errorf("registered as %v", r)
		}
		// An expired certificate can only be used to request a new one.
		old := w.nodeAs(w.identity("w1", worker, time.Hour), "m1:2377")
		old.stop()
		ended := w.identity("w1", worker, time.Hour)
		time.Sleep(2 * time.Hour)
		late := w.nodeAs(ended, "m1:2377")
		settle(time.Second)
		if _, err := late.client.Attach(t.Context(), AttachRequest{Network: "x"}); !errors.Is(err, errdefs.ErrPermissionDenied) {
			t.Errorf("an expired certificate: got %v, want permission denied", err)
		}
		if _, err := late.client.Renew(t.Context(), csr); err != nil {
			t.Errorf("late renewal: %v", err)
		}
	})
}

func TestRaftMembership(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("w1", worker)
		w.write(store.Nodes.Create(&cluster.Node{ID: "127.0.0.2", Spec: &swarm.NodeSpec{Role: manager}}))
		w.lead(w.manager("m1"))
		w.manager("127.0.0.2")
		joiner := w.node("127.0.0.2", manager, "m1:2377")
		plain := w.node("w1", worker, "m1:2377")
		settle(time.Second)
		if err := joiner.client.JoinRaft(t.Context(), "127.0.0.9:2377"); !errors.Is(err, errdefs.ErrFailedPrecondition) {
			t.Errorf("an unreachable address: got %v, want a failed precondition", err)
		}
		if err := joiner.client.JoinRaft(t.Context(), "0.0.0.0:2377"); !errdefs.IsInvalidArgument(err) {
			t.Errorf("no address: %v", err)
		}
		if err := plain.client.JoinRaft(t.Context(), "127.0.0.2:2377"); !errors.Is(err, errdefs.ErrPermissionDenied) {
			t.Errorf("a worker: %v", err)
		}
		if err := joiner.client.JoinRaft(t.Context(), "127.0.0.2:2377"); err != nil {
			t.Fatal(err)
		}
		if n := w.store.View().Node("127.0.0.2"); n.Manager == nil || w.votes()["127.0.0.2"] != "127.0.0.2:2377" {
			t.Errorf("%+v, voters %v", n.Manager, w.votes())
		}
		if err := joiner.client.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		settle(time.Second)
		n := w.store.View().Node("127.0.0.2")
		if n.Manager != nil || n.Spec.Role != worker || n.Status.State != swarm.NodeStateDown && n.Status.State != swarm.NodeStateReady || len(w.votes()) != 0 {
			t.Errorf("%+v %v, voters %v", n, n.Spec.Role, w.votes())
		}
	})
}

func TestForward(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("m2", manager)
		m1, m2 := w.manager("m1"), w.manager("m2")
		start := time.Now()
		if _, err := m2.Forward(t.Context(), "x", false, nil); !errors.Is(err, ErrNoLeader) || time.Since(start) > 5*time.Second {
			t.Errorf("without a leader: %v after %v", err, time.Since(start))
		}
		w.lead(m1)
		synctest.Wait()
		for _, m := range []*Server{m1, m2} {
			if b, err := m.Forward(t.Context(), "create", false, []byte("web")); err != nil || string(b) != "create:web" {
				t.Errorf("%q, %v", b, err)
			}
			if _, err := m.Forward(t.Context(), "fail", false, []byte("web")); !errdefs.IsNotFound(err) || err.Error() != "service web not found" {
				t.Errorf("%v", err)
			}
		}
		m1.Control = func(context.Context, string, []byte) ([]byte, error) { return make([]byte, 2*clusterport.MaxDown), nil }
		if b, err := m2.Forward(t.Context(), "tasks", false, nil); err != nil || len(b) != 2*clusterport.MaxDown {
			t.Errorf("the tasks of a large swarm: %d bytes, %v", len(b), err)
		}
	})
}

// TestAWriteIsNotMadeTwice: the leader has made a write, and the answer is lost with the
// connection. The write must not be repeated.
func TestAWriteIsNotMadeTwice(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("m2", manager)
		m1, m2 := w.manager("m1"), w.manager("m2")
		w.lead(m1)
		synctest.Wait()
		made := map[string]int{}
		m1.Control = func(_ context.Context, name string, _ []byte) ([]byte, error) {
			if made[name]++; made[name] == 1 {
				w.sever()
			}
			return nil, nil
		}
		if _, err := m2.Forward(t.Context(), "config.update", true, nil); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "may have been made") {
			t.Errorf("%v", err)
		}
		if _, err := m2.Forward(t.Context(), "config", false, nil); err != nil {
			t.Errorf("a read: %v", err)
		}
		if made["config.update"] != 1 || made["config"] != 2 {
			t.Errorf("made %v", made)
		}
	})
}

func TestStreams(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		m1, _, _ := oneLeader(w)
		w.addNode("m2", manager)
		m2 := w.manager("m2")
		read := func(s *Server, node string, words ...string) (string, error) {
			f, err := s.Open(t.Context(), node, "echo", words)
			if err != nil {
				return "", err
			}
			defer f.Close()
			var out []string
			for {
				b, err := f.Next()
				if errors.Is(err, io.EOF) {
					return strings.Join(out, " "), nil
				}
				if err != nil {
					return strings.Join(out, " "), err
				}
				out = append(out, string(b))
			}
		}
		for _, s := range []*Server{m1, m2} {
			if got, err := read(s, "w2", "a", "b", "c"); err != nil || got != "a b c" {
				t.Errorf("%q, %v", got, err)
			}
			if got, err := read(s, "w2", "a", "fail"); got != "a" || !errdefs.IsNotFound(err) || err.Error() != "No such container: x" {
				t.Errorf("%q, %v", got, err)
			}
			if _, err := read(s, "w7"); !errdefs.IsUnavailable(err) {
				t.Errorf("no such node: %v", err)
			}
		}
	})
}

// TestAStreamThatIsLostWithTheLeader checks that the loss is not taken for the end of the stream, and that
// the node can be asked again at once.
func TestAStreamThatIsLostWithTheLeader(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("m2", manager)
		w.addNode("w1", worker)
		m := [2]*Server{w.manager("m1"), w.manager("m2")}
		stop := w.lead(m[0])
		w.node("w1", worker, "m1:2377", "m2:2377")
		settle(time.Second)
		for round := range 10 {
			var open [2]Frames
			for i, s := range m {
				f, err := s.Open(t.Context(), "w1", "echo", []string{"a", "wait"})
				if err != nil {
					t.Fatal(err)
				}
				defer f.Close()
				if b, err := f.Next(); string(b) != "a" {
					t.Fatalf("%q, %v", b, err)
				}
				open[i] = f
			}
			stop()
			for i, f := range open {
				if _, err := f.Next(); !errors.Is(err, errs.ErrNotLeader) {
					t.Errorf("m%d, when the leader is lost: %v", i+1, err)
				}
			}
			stop = w.lead(m[(round+1)%2])
			synctest.Wait()
		}
	})
}

func TestAttach(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, _ := oneLeader(w)
		w.network("net", false)
		w.network("ing", true)
		if _, err := n1.client.Attach(t.Context(), AttachRequest{Network: "ing"}); !errors.Is(err, errdefs.ErrPermissionDenied) || err.Error() != "network ing not manually attachable" {
			t.Errorf("%v", err)
		}
		if _, err := n1.client.Attach(t.Context(), AttachRequest{Network: "nope"}); !errdefs.IsNotFound(err) {
			t.Errorf("%v", err)
		}
		w.run(func(ctx context.Context) error { // replaces the allocator
			changed, stop := w.store.Watch(store.KindTask)
			defer stop()
			for {
				for _, task := range w.store.View().Tasks() {
					if task.Attach != nil && len(task.Networks) == 0 && task.Status.Err == "" {
						if task.Attach.Wanted.IsValid() {
							if err := w.Propose(ctx, store.SetStatus(task.ID, cluster.Status{State: cluster.StateNew, Err: "Address already in use"})); err != nil {
								return err
							}
							continue
						}
						next := *task
						next.Networks = []cluster.Attachment{{NetworkID: "net", Addr: netip.MustParseAddr("10.0.1.77")}}
						if err := w.Propose(ctx, store.UpdateTask(&next)); err != nil {
							return err
						}
					}
				}
				select {
				case <-changed:
				case <-ctx.Done():
					return nil
				}
			}
		})
		// If there is no address, the call fails at once and leaves nothing waiting.
		before := time.Now()
		_, err := n1.client.Attach(t.Context(), AttachRequest{Network: "net", ContainerID: "c1", Addr: netip.MustParseAddr("10.0.1.77")})
		if !errdefs.IsConflict(err) || err.Error() != "Address already in use" || time.Since(before) > time.Second || len(w.store.View().Tasks()) != 0 {
			t.Errorf("an address in use: %v after %v, remaining tasks %v; want a prompt conflict and none", err, time.Since(before), w.store.View().Tasks())
		}
		if _, err := n1.client.Attach(t.Context(), AttachRequest{Network: "net", ContainerID: "c1", Names: []string{"lost"}}); err != nil {
			t.Fatal(err)
		}
		// The answer was lost: the container asks again and has only one attachment.
		rep, err := n1.client.Attach(t.Context(), AttachRequest{Network: "net", ContainerID: "c1", Names: []string{"box"}})
		if err != nil || rep.Addr.String() != "10.0.1.77" || rep.NetworkID != "net" {
			t.Fatalf("%+v, %v", rep, err)
		}
		settle(time.Second)
		e := n1.item(nodeapi.ItemEndpoint, "net/"+rep.TaskID)
		if e == nil || !e.Endpoint.Serving || !slices.Equal(e.Endpoint.Names, []string{"box"}) || n1.item(nodeapi.ItemNetwork, "net") == nil {
			t.Errorf("items sent to the node = %v, want the endpoint and its network", n1.keys())
		}
		if n1.item(nodeapi.ItemTask, rep.TaskID) != nil {
			t.Error("the agent was given a plain container")
		}
		if err := n1.client.Detach(t.Context(), rep.TaskID); err != nil {
			t.Fatal(err)
		}
		settle(time.Second)
		if len(n1.keys()) != 0 {
			t.Errorf("left over: %v", n1.keys())
		}
	})
}
