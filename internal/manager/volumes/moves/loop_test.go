package moves

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// disk is the volume "dbdata" of a fake node. Its content is the number of writes of the service.
type disk struct {
	id, seal          string // id is empty if the node has no volume
	content, incoming int
}

// world has the service "db" on node a, the loop, two fake nodes, and a stand-in for the other loops and the agents.
type world struct {
	*volumetest.Swarm
	t *testing.T

	mu     sync.Mutex // guards the fields below
	disks  map[string]*disk
	writes int
	broken bool               // new tasks do not serve
	depose context.CancelFunc // ends the leader's loop
	calls  int
	onCall func(node string, op datacall.Op, do func() error) error
}

func simulate(t *testing.T, play func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Swarm: volumetest.New(t, "a", "b"), t: t, disks: map[string]*disk{"a": {id: "a"}, "b": {}}}
		w.onCall = func(_ string, _ datacall.Op, do func() error) error { return do() }
		w.AddDatabase("db", "a", keepData)
		go func() {
			for t.Context().Err() == nil {
				ctx, cancel := context.WithCancel(t.Context())
				w.mu.Lock()
				w.depose = cancel
				w.mu.Unlock()
				_ = (&Loop{Store: w.Store, Propose: w.Propose, NewID: w.NewID, Nodes: w.connect, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
			}
		}()
		play(w)
	})
}

type halfCloser struct{ net.Conn }

func (c halfCloser) CloseWrite() error { return c.Close() }

func (w *world) connect(_ context.Context, node, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	go datacall.Serve(w.t.Context(), far, func(_ context.Context, req datacall.Request, _ io.Reader, out io.Writer) (reply datacall.Reply, err error) {
		if req.Op == datacall.Mark { // no step of a transfer
			return reply, nil
		}
		content := 0
		if req.Op == datacall.Receive { // the ticket stands for the data
			if _, err := fmt.Sscan(req.Peer.Ticket, &content); err != nil {
				return reply, err
			}
		}
		w.mu.Lock()
		if req.Op != datacall.Measure {
			w.calls++
		}
		err = w.onCall(node, req.Op, func() error { return w.step(node, req, &content) })
		if w.disks[node].id != "" {
			reply.Sizes = map[string]int64{"dbdata": 1}
		}
		w.mu.Unlock()
		reply.PeerLost = errors.Is(err, net.ErrClosed)
		if req.Op == datacall.Send && err == nil {
			_, err = fmt.Fprint(out, content)
		}
		return reply, err
	})
	return halfCloser{near}, nil
}

// step does what package dataserver does.
func (w *world) step(node string, req datacall.Request, content *int) error {
	switch d := w.disks[node]; {
	case req.Op == datacall.Send:
		if *content = d.content; d.seal == "" { // the task writes during the pass
			d.content++
			w.writes++
		}
	case req.Op == datacall.Receive:
		d.incoming = *content
	case req.Op == datacall.Seal && d.id != "":
		d.seal = req.Transfer
	case req.Op == datacall.Reuse && d.id == "":
		return errors.New("it has no volume")
	case req.Op == datacall.Reuse, (req.Op == datacall.Cancel || req.Op == datacall.Unseal) && d.seal == req.Transfer:
		d.seal = ""
	case req.Op == datacall.Install && d.id != req.Transfer:
		*d = disk{id: req.Transfer, content: d.incoming}
	case req.Op == datacall.Drop && d.seal == req.Transfer:
		if task := w.task(); !task.Status.Serving || task.NodeID == node {
			w.t.Errorf("the source is deleted while the task is %s on node %q", task.Status.State, task.NodeID)
		}
		*d = disk{}
	case req.Op == datacall.SetAside && d.id == req.Copy:
		*d = disk{}
	}
	return nil
}

func (w *world) task() *cluster.Task { return slot.Places(w.View().TasksOf("db"))[0].Wanted()[0] }

// reportDisk stores the volumes of a node once the loop is idle, which may otherwise write the same record.
func (w *world) reportDisk(node string) {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if id := w.disks[node].id; id == "" {
		report(w.Swarm, node)
	} else {
		report(w.Swarm, node, "dbdata:"+id)
	}
}

// run lets time pass, in which nodes report, and the task writes, stops for a hold and starts at the home.
func (w *world) run(d time.Duration) {
	for range d / time.Second {
		time.Sleep(time.Second)
		w.reportDisk("a")
		w.reportDisk("b")
		synctest.Wait()
		w.mu.Lock()
		task, o := w.task(), w.View().EditVolume("dbdata")
		switch {
		case slot.Held(w.View(), task):
			w.Start("db", 1, "", cluster.StatePending)
		case task.Status.Serving:
			w.writes++
			w.disks[task.NodeID].content++
		case o.Hold == nil && o.Home != "" && w.disks[o.Home].seal == "" && !w.broken:
			w.Start("db", 1, o.Home, cluster.StateRunning)
		}
		w.mu.Unlock()
	}
}

func (w *world) begin(id string, source cluster.TransferSource, from, to string) {
	w.Write(store.Transfers.Create(&cluster.Transfer{
		ID: id, Source: source, From: from, To: to, Services: []string{"db"},
		Volumes: []cluster.TransferVolume{{Name: "dbdata"}}, Phase: cluster.TransferCopying,
	}))
}

// wantHome checks that the task serves on a node with all its writes, and that nothing else is left.
func (w *world) wantHome(node string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	o, task, d := w.View().EditVolume("dbdata"), w.task(), w.disks[node]
	if o.Home != node || len(o.Copies) != 1 || o.Hold != nil || task.NodeID != node || d.seal != "" || d.content != w.writes {
		w.t.Errorf("volume %+v, task on %q, node %s has %+v of %d writes", o, task.NodeID, node, *d, w.writes)
	}
	for _, x := range store.Transfers.List(w.View()) {
		if !x.Ended() || len(x.Chores) > 0 {
			w.t.Errorf("transfer %s is %s with %v: %s", x.ID, x.Phase, x.Chores, x.Err)
		}
	}
}

func TestAMoveLeavesOneWholeCopyWhicheverStepFails(t *testing.T) {
	failure, steps := errors.New("power cut"), 0
	simulate(t, func(w *world) {
		w.begin("move", cluster.FromNode, "a", "b")
		w.run(time.Minute)
		w.wantHome("b")
		steps = w.calls
	})
	for name, fault := range map[string]func(w *world, do func() error) error{
		"an error before": func(*world, func() error) error { return failure },
		"an error after":  func(_ *world, do func() error) error { return errors.Join(do(), failure) },
		"a leader before": func(w *world, _ func() error) error { w.depose(); return failure },
		"a leader after":  func(w *world, do func() error) error { w.depose(); return do() },
	} {
		for step := 1; step <= steps; step++ {
			t.Run(fmt.Sprint(name, " step ", step), func(t *testing.T) {
				simulate(t, func(w *world) {
					w.onCall = func(_ string, op datacall.Op, do func() error) error {
						if w.calls == step && op != datacall.Measure {
							return fault(w, do)
						}
						return do()
					}
					w.begin("move", cluster.FromNode, "a", "b")
					w.run(time.Minute)
					if store.Transfers.Get(w.View(), "move").Phase == cluster.TransferFailed && name[:8] == "an error" {
						w.wantHome("a")
					} else {
						w.wantHome("b")
					}
				})
			})
		}
	}
}

func TestAMoveOutlastsAFewLostConnections(t *testing.T) {
	for losses, home := range map[int]string{maxLosses - 1: "b", maxLosses: "a"} {
		simulate(t, func(w *world) {
			w.onCall = func(_ string, op datacall.Op, do func() error) error {
				if op == datacall.Receive && losses > 0 {
					losses--
					return net.ErrClosed
				}
				return do()
			}
			w.begin("move", cluster.FromNode, "a", "b")
			w.run(time.Minute)
			w.wantHome(home)
		})
	}
}

func TestTheSourceStaysUntilTheTaskServesAndCanBeChosenAgain(t *testing.T) {
	simulate(t, func(w *world) {
		w.broken = true
		w.begin("move", cluster.FromNode, "a", "b")
		w.run(10 * time.Minute)
		if d := w.disks["a"]; d.seal != "move" {
			t.Fatalf("the source is %+v, want it sealed", d)
		}
		w.begin("undo", cluster.FromExisting, "b", "a")
		w.run(10 * time.Second)
		w.broken = false
		w.run(time.Minute)
		w.wantHome("a")
	})
}

func TestAChosenCopyThatDisappearsDoesNotReplaceTheData(t *testing.T) {
	simulate(t, func(w *world) {
		w.disks["b"].id = "b"
		w.run(time.Second)
		w.onCall = func(node string, op datacall.Op, do func() error) error {
			if node == "b" && op == datacall.Seal {
				w.disks["b"].id = ""
			}
			return do()
		}
		w.begin("choice", cluster.FromExisting, "a", "b")
		w.run(time.Minute)
		w.wantHome("a")
	})
}

// A service that does not keep its data has started empty on node b, and the user replaces that volume.
func TestNewDataEndsTheChoiceBetweenCopies(t *testing.T) {
	for _, source := range []cluster.TransferSource{cluster.FromBackup, cluster.FromEmpty} {
		simulate(t, func(w *world) {
			s := *w.View().Service("db")
			loose := swarm.Annotations{Name: "db", Labels: map[string]string{labels.KeepData: "false"}}
			s.Spec = &swarm.ServiceSpec{Annotations: loose, Mode: s.Spec.Mode, TaskTemplate: s.Spec.TaskTemplate}
			w.Write(store.Services.Update(&s), store.BackupTargets.Create(&cluster.BackupTarget{ID: "t", Name: "t"}),
				store.Backups.Create(&cluster.Backup{ID: "backup", Target: "t"}))
			synctest.Wait()
			o := w.View().EditVolume("dbdata")
			o.Kept = false
			w.Write(store.PutVolume(o))
			w.disks["b"].id = "b"
			w.Start("db", 1, "b", cluster.StateRunning)
			w.run(5 * time.Second)
			if o := w.View().LocalVolume("dbdata"); o.Left != "a" {
				t.Fatalf("volume %+v, want its data left on node a", o)
			}
			w.Write(store.Transfers.Create(&cluster.Transfer{
				ID: "new", Source: source, Backup: "backup", From: "b", To: "b", Services: []string{"db"},
				Volumes: []cluster.TransferVolume{{Name: "dbdata"}}, Phase: cluster.TransferCopying,
			}))
			w.run(time.Minute)
			if o := w.View().LocalVolume("dbdata"); o.Left != "" || len(o.Copies) != 1 || o.CopyOn("b").ID != "new" {
				t.Errorf("from %s: volume %+v, want only the new copy", source, o)
			}
		})
	}
}
