package assign

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestAPassFindsAllThatHasChanged: a planner that has seen every state returns the same items as
// one that has only seen the last, and so do the changes of a session.
func TestAPassFindsAllThatHasChanged(t *testing.T) {
	for seed := range uint64(8) {
		w := &random{Rand: rand.New(rand.NewPCG(seed, 1)), s: store.New()}
		c := &cluster.Cluster{ID: "c", Spec: &swarm.Spec{}}
		if seed%2 == 0 {
			c.Spec.Labels = map[string]string{labels.Underlay: cluster.UnderlayWireGuard}
		}
		w.write(store.PutCluster(c))
		for i := range 6 { // before anything refers to them
			name := fmt.Sprint(i)
			w.write(store.Secrets.Create(&cluster.Secret{ID: "secret" + name, Spec: &swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}}}))
		}
		old := New(cbor.Marshal)
		cursors, told := map[string]*Cursor{}, map[string]map[string]string{}
		asked := map[string]int{} // when it was first asked whether a task may stop
		for step := range 150 {
			for range 1 + w.IntN(3) {
				w.change()
			}
			hold := func(t *cluster.Task) bool {
				if _, known := asked[t.ID]; !known {
					asked[t.ID] = step
				}
				return step < asked[t.ID]+3
			}
			v, fresh := w.s.View(), New(cbor.Marshal)
			for _, p := range []*Planner{old, fresh} {
				if err := p.Plan(v, hold); err != nil {
					t.Fatal(err)
				}
			}
			for id := range cursors {
				if v.Node(id) == nil { // its session has ended
					delete(cursors, id)
				}
			}
			for _, n := range v.Nodes() {
				if cursors[n.ID] == nil {
					cursors[n.ID], told[n.ID] = &Cursor{}, map[string]string{}
				}
				all, _ := fresh.Next(n.ID, &Cursor{})
				want := map[string]string{}
				follow(want, all, true)
				items, complete := old.Next(n.ID, cursors[n.ID])
				follow(told[n.ID], items, complete)
				if d := cmp.Diff(want, told[n.ID]); d != "" {
					t.Fatalf("seed %d, step %d, after %s: items sent to node %s (-want +got):\n%s", seed, step, w.did, n.ID, d)
				}
				if !slices.Equal(old.Networks(n.ID), fresh.Networks(n.ID)) {
					t.Fatalf("seed %d, step %d, after %s: node %s is in %v, want %v", seed, step, w.did, n.ID, old.Networks(n.ID), fresh.Networks(n.ID))
				}
			}
		}
	}
}

// follow applies items as a node does.
func follow(told map[string]string, items []*Item, complete bool) {
	if complete {
		clear(told)
	}
	for _, it := range items {
		k := fmt.Sprint(it.Kind, " ", it.ID)
		if it.Body == nil {
			delete(told, k)
		} else {
			told[k] = string(it.Body)
		}
	}
}

// random changes a store at random.
type random struct {
	*rand.Rand
	s     *store.Store
	index uint64
	did   string
}

func (w *random) write(cs ...store.Change) {
	w.index++
	if err := w.s.Apply(w.index, store.Entry{At: time.Unix(int64(w.index), 0), Changes: cs}); err != nil {
		w.did += " (" + err.Error() + ")"
	}
}

func pick[T any](w *random, of []*T) *T {
	if len(of) == 0 {
		return nil
	}
	c := *of[w.IntN(len(of))]
	return &c
}

func (w *random) change() {
	v := w.s.View()
	name := fmt.Sprint(w.IntN(6))
	n, s, t, net := pick(w, v.Nodes()), pick(w, v.Services()), pick(w, v.Tasks()), pick(w, v.Networks())
	kind := w.IntN(17)
	w.did = fmt.Sprint("change ", kind)
	switch {
	case kind == 0:
		w.write(store.Nodes.Create(&cluster.Node{ID: "n" + name, Spec: &swarm.NodeSpec{}}))
	case kind == 1 && net == nil || kind == 2:
		w.write(store.Networks.Create(&cluster.Network{ID: "net" + name, Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: name}, Ingress: name == "0"},
			Subnet: netip.MustParsePrefix("10.0.0.0/16")}))
	case kind == 3 && net != nil:
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "a", Secrets: []*swarm.SecretReference{{SecretID: "secret" + name}}}
		w.write(store.Services.Create(&cluster.Service{ID: "s" + name, Spec: spec, VIPs: []cluster.VIP{{NetworkID: net.ID, Addr: netip.MustParseAddr("10.0.0.2")}}}))
	case kind == 4:
		secret := *store.Secrets.Get(v, "secret"+name)
		spec := *secret.Spec
		spec.Labels = map[string]string{"at": fmt.Sprint(w.index)}
		secret.Spec = &spec
		w.write(store.Secrets.Update(&secret))
	case kind <= 7 && s != nil && n != nil:
		task := &cluster.Task{ID: fmt.Sprint("t", w.index), ServiceID: s.ID, SpecVersion: s.SpecVersion, Slot: 1, NodeID: n.ID,
			Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateAssigned}}
		for _, vip := range s.VIPs {
			task.Networks = append(task.Networks, cluster.Attachment{NetworkID: vip.NetworkID, Addr: netip.AddrFrom4([4]byte{10, 0, 1, byte(w.index)})})
		}
		w.write(store.CreateTask(task))
	case kind <= 9 && t != nil:
		w.write(store.SetStatus(t.ID, cluster.Status{State: []cluster.State{cluster.StateRunning, cluster.StateRunning, cluster.StateFailed}[w.IntN(3)], Serving: true, PID: int(w.index)}))
	case kind == 10 && t != nil:
		t.Desired = cluster.StateShutdown
		w.write(store.UpdateTask(t))
	case kind == 11 && t != nil:
		w.write(store.DeleteTask(t))
	case kind == 12 && n != nil:
		n.DataAddr = netip.AddrFrom4([4]byte{10, 9, 0, byte(w.index)})
		if net != nil {
			n.Addrs = map[string]netip.Addr{net.ID: netip.AddrFrom4([4]byte{10, 0, 2, byte(w.index)})}
		}
		if w.IntN(2) == 0 {
			n.Tunnel = cluster.Tunnel{Key: fmt.Sprintf("%-44d", w.index), Endpoint: netip.AddrPortFrom(n.DataAddr, 2377)}
		}
		n.Status.State = []swarm.NodeState{swarm.NodeStateReady, swarm.NodeStateDown}[w.IntN(2)]
		w.write(store.Nodes.Update(n))
	case kind == 13 && s != nil:
		spec := *s.Spec
		spec.Labels = map[string]string{"at": fmt.Sprint(w.index)}
		s.Spec = &spec
		w.write(store.Services.Update(s))
	case kind == 16 && s != nil:
		s.RegistryAuth = fmt.Sprint("token ", w.index)
		w.write(store.Services.Update(s))
	case kind == 14 && s != nil && w.IntN(3) == 0:
		w.write(store.Services.Delete(s))
	case kind == 15 && n != nil && w.IntN(4) == 0:
		w.write(store.Nodes.Delete(n))
	case kind == 15 && net != nil && w.IntN(4) == 0:
		w.write(store.Networks.Delete(net))
	}
}
