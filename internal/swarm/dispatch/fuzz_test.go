package dispatch

import (
	"bytes"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc/mem"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// FuzzMessages feeds arbitrary data to the decoders of messages. They must return an error or a usable
// message, and never panic.
func FuzzMessages(f *testing.F) {
	c, err := clusterport.NewCodec()
	if err != nil {
		f.Fatal(err)
	}
	for _, m := range []any{
		&fromNode{Hello: &Hello{Description: &swarm.NodeDescription{Hostname: "h"}}, Beat: 1},
		&fromNode{Statuses: []TaskStatus{{ID: "t", Status: cluster.Status{State: cluster.StateRunning}}}},
		&toNode{Assign: &assignment{Version: 1, Items: []*assign.Item{{Kind: nodeapi.ItemTask, ID: "t", Body: []byte{0xa0}}}}},
		&frame{Stream: "s", Data: []byte("x"), Err: &clusterport.Failed{Kind: "not-found", Text: "x"}},
		&IssueRequest{CSR: []byte("x"), Token: "SWMTKN"},
	} {
		b, err := c.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b.Materialize())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		data := mem.BufferSlice{mem.SliceBuffer(b)}
		u := new(fromNode)
		if c.Unmarshal(data, u) == nil {
			for _, ts := range u.Statuses {
				if st := ts.Status; checkStatus(&st) == nil && (st.State.API() == "" || len(st.Err) > maxText) {
					t.Errorf("an invalid status was accepted: %+v", st)
				}
			}
		}
		d := new(toNode)
		if c.Unmarshal(data, d) == nil && d.Assign != nil {
			s := &clientSession{queued: make(chan struct{}, 1)}
			if s.queueAssignment(d.Assign) == nil && s.partial == nil {
				_, _ = assign.Decode(d.Assign.Items, c.Decode)
			}
		}
		for _, m := range []any{new(frame), new(IssueRequest), new(IssueReply), new(JoinRequest), new(AttachRequest), new(forwardRequest), new(forwardReply), new(watchRequest)} {
			_ = c.Unmarshal(data, m)
		}
	})
}

// TestItemsSurviveTheWire sends one item of each kind.
func TestItemsSurviveTheWire(t *testing.T) {
	c, err := clusterport.NewCodec()
	if err != nil {
		t.Fatal(err)
	}
	replicas := uint64(3)
	want := []nodeapi.Item{
		{Kind: nodeapi.ItemTask, ID: "t", Task: &nodeapi.WantedTask{ID: "t", Name: "web.1.t", Desired: cluster.StateRunning,
			Spec: &swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "x", Env: []string{"A=b"}}, RestartPolicy: &swarm.RestartPolicy{MaxAttempts: &replicas}}}},
		{Kind: nodeapi.ItemNetwork, ID: "n", Network: &nodeapi.WantedNetwork{ID: "n", Options: map[string]string{"a": "b"}}},
		{Kind: nodeapi.ItemPeer, ID: "n/x", Peer: &nodeapi.Peer{NetworkID: "n", NodeID: "x"}},
		{Kind: nodeapi.ItemEndpoint, ID: "n/t", Endpoint: &nodeapi.Endpoint{NetworkID: "n", TaskID: "t", Names: []string{"a"}, Serving: true}},
		{Kind: nodeapi.ItemService, ID: "n/s", Service: &nodeapi.VirtualService{NetworkID: "n", ServiceID: "s", Ports: []swarm.PortConfig{{TargetPort: 80}}}},
		{Kind: nodeapi.ItemSecret, ID: "s", Secret: &cluster.Secret{ID: "s", Spec: &swarm.SecretSpec{Data: []byte{0, 1, 2}}}},
		{Kind: nodeapi.ItemConfig, ID: "c", Config: &cluster.Config{ID: "c", Spec: &swarm.ConfigSpec{Data: []byte("x")}}},
		{Kind: nodeapi.ItemTask, ID: "gone"},
	}
	var wire []*assign.Item
	for _, it := range want {
		var body []byte
		for _, v := range []any{it.Task, it.Network, it.Peer, it.Endpoint, it.Service, it.Secret, it.Config} {
			b, err := c.Encode(v)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(b, []byte{0xf6}) {
				body = b
			}
		}
		wire = append(wire, &assign.Item{Kind: it.Kind, ID: it.ID, Body: body})
	}
	b, err := c.Marshal(&assignment{Items: wire})
	if err != nil {
		t.Fatal(err)
	}
	a := new(assignment)
	if err := c.Unmarshal(b, a); err != nil {
		t.Fatal(err)
	}
	got, err := assign.Decode(a.Items, c.Decode)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b }), cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
}
