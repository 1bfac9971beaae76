//go:build root

package networking

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// watcher records the timeline. It takes process exits from each engine's events, and everything
// else from the leader.
type watcher struct {
	f        *fleet.Fleet
	service  string
	machines []string
	clients  map[string]*http.Client
	stop     context.CancelFunc
	done     sync.WaitGroup

	mu           sync.Mutex
	h            timeline
	names        map[string]string // host name by node id
	states       map[string]swarm.NodeState
	leads        string    // the leader at the last poll
	polled       time.Time // when the last poll began
	terms        int       // leaders seen
	off          map[string]bool
	losingLeader bool // the leader is being killed, so the nodes' connections are unknown
	running      int
	clearing     []time.Duration // from a process's exit to the engine's event
}

func watch(f *fleet.Fleet, service string, machines []string) *watcher {
	w := &watcher{f: f, service: service, machines: machines, clients: map[string]*http.Client{}, off: map[string]bool{},
		names: map[string]string{}, states: map[string]swarm.NodeState{},
		h: timeline{tasks: map[string]*lifespan{}, disconnected: map[string][]workload.Span{}}}
	ctx, cancel := context.WithCancel(context.Background())
	w.stop = cancel
	for _, m := range machines {
		sock := f.Socket(m)
		w.clients[m] = &http.Client{Transport: &http.Transport{MaxIdleConns: 2, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", sock)
		}}}
		w.done.Go(func() { w.watchExits(ctx, m) })
	}
	w.done.Go(func() {
		for tick := time.NewTicker(fleet.PollEvery); ctx.Err() == nil; {
			w.poll(ctx)
			select {
			case <-tick.C:
			case <-ctx.Done():
				tick.Stop()
			}
		}
	})
	return w
}

// end stops watching and returns the timeline.
func (w *watcher) end() *timeline {
	w.stop()
	w.done.Wait()
	return &w.h
}

func (w *watcher) get(ctx context.Context, machine, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://skep"+path, nil)
	if err != nil {
		return err
	}
	resp, err := w.clients[machine].Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// watchExits follows an engine's events and records when the processes of tasks exit.
func (w *watcher) watchExits(ctx context.Context, machine string) {
	for ctx.Err() == nil {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://skep/events?filters="+url.QueryEscape(`{"type":{"container":true},"event":{"die":true}}`), nil)
		if err != nil {
			panic(err)
		}
		if resp, err := w.clients[machine].Do(req); err == nil {
			dec := json.NewDecoder(resp.Body)
			for {
				var e events.Message
				if dec.Decode(&e) != nil {
					break
				}
				w.ended(e.Actor.Attributes["com.docker.swarm.task.id"], w.exited(ctx, machine, e), false)
			}
			resp.Body.Close()
		}
		select {
		case <-ctx.Done():
		case <-time.After(fleet.PollEvery):
		}
	}
}

// exited returns when the process of a die event exited. The event itself is sent later, after the
// container's resources are released.
func (w *watcher) exited(ctx context.Context, machine string, e events.Message) time.Time {
	at := time.Unix(0, e.TimeNano)
	var c container.InspectResponse
	if w.get(ctx, machine, "/containers/"+e.Actor.ID+"/json", &c) != nil || c.State == nil {
		return at
	}
	exact, err := time.Parse(time.RFC3339Nano, c.State.FinishedAt)
	if err != nil || exact.After(at) || c.State.Running {
		return at
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.clearing = append(w.clearing, at.Sub(exact))
	return exact
}

// ended records a task's end; see lifespan.end.
func (w *watcher) ended(task string, at time.Time, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if task == "" {
		return
	}
	w.task(task).end(at, cut)
}

func (w *watcher) task(id string) *lifespan {
	if w.h.tasks[id] == nil {
		w.h.tasks[id] = &lifespan{id: id}
	}
	return w.h.tasks[id]
}

// leader finds the manager that reports itself as the leader.
func (w *watcher) leader(ctx context.Context) (string, []swarm.Node) {
	first := w.leads
	for _, m := range append([]string{first}, w.machines...) {
		if w.clients[m] == nil {
			continue
		}
		var nodes []swarm.Node
		if w.get(ctx, m, "/nodes", &nodes) != nil {
			continue
		}
		for _, n := range nodes {
			if n.Description.Hostname == m && n.ManagerStatus != nil && n.ManagerStatus.Leader {
				return m, nodes
			}
		}
	}
	return "", nil
}

// poll asks the leader for nodes and tasks.
func (w *watcher) poll(ctx context.Context) {
	begun := time.Now()
	name, nodes := w.leader(ctx)
	var tasks []swarm.Task
	if name == "" || w.get(ctx, name, "/tasks?filters="+url.QueryEscape(`{"service":["`+w.service+`"]}`), &tasks) != nil {
		return
	}
	now := time.Now()
	w.mu.Lock()
	w.nodes(name, nodes, begun, now)
	w.polled = begun
	w.mu.Unlock()
	w.recordTasks(tasks, now)
}

// nodes records which nodes are connected to the leader. The caller holds w.mu.
func (w *watcher) nodes(leader string, nodes []swarm.Node, begun, now time.Time) {
	changed := leader != w.leads
	if changed {
		w.terms++
		w.leads = leader
	}
	for _, n := range nodes {
		host := n.Description.Hostname
		w.names[n.ID] = host
		w.states[host] = n.Status.State
		if w.polled.IsZero() {
			continue
		}
		if (changed || n.Status.State != swarm.NodeStateReady) && !w.isDisconnected(host) {
			w.h.disconnected[host] = append(w.h.disconnected[host], workload.Span{From: w.polled})
		}
		// A new leader's first answer may still show the node states from before its election.
		if !changed && !w.losingLeader && n.Status.State == swarm.NodeStateReady && !w.off[host] && w.isDisconnected(host) {
			last := &w.h.disconnected[host][len(w.h.disconnected[host])-1]
			if begun.After(last.From) {
				last.Until = now
			}
		}
	}
}

func (w *watcher) isDisconnected(host string) bool {
	s := w.h.disconnected[host]
	return len(s) > 0 && s[len(s)-1].Until.IsZero()
}

// recordTasks records the addresses, starts and ends of tasks.
func (w *watcher) recordTasks(tasks []swarm.Task, now time.Time) {
	here := map[string]bool{}
	running := 0
	for _, t := range tasks {
		here[t.ID] = true
		w.mu.Lock()
		l, host := w.task(t.ID), w.names[t.NodeID]
		if l.node == "" {
			l.node = host
		}
		if len(l.addrs) == 0 {
			for _, a := range t.NetworksAttachments {
				if a.Network.Spec.Name == followNet {
					for _, p := range a.Addresses {
						l.addrs = append(l.addrs, p.Addr().String())
					}
				}
			}
		}
		if l.up.IsZero() && t.Status.State == swarm.TaskStateRunning {
			l.up = now
			l.gone = time.Time{} // the earlier exit was a start interrupted by a killed daemon
		}
		lost := w.off[host] && w.states[host] == swarm.NodeStateDown
		w.mu.Unlock()
		if fleet.Ended(t.Status.State) {
			w.ended(t.ID, now, false)
		} else if lost {
			w.ended(t.ID, now, true)
		}
		if t.Status.State == swarm.TaskStateRunning && t.DesiredState == swarm.TaskStateRunning {
			running++
		}
	}
	w.mu.Lock()
	w.running = running
	var missing []string
	for id, l := range w.h.tasks {
		if !here[id] && l.gone.IsZero() && l.node != "" {
			missing = append(missing, id)
		}
	}
	w.mu.Unlock()
	for _, id := range missing {
		w.ended(id, now, false)
	}
}

// power records that a machine was switched off or on.
func (w *watcher) power(machine string, on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.off[machine] = !on
	if !on && !w.isDisconnected(machine) {
		w.h.disconnected[machine] = append(w.h.disconnected[machine], workload.Span{From: time.Now()})
	}
}

// loseLeader calls lose, which kills the leader. All nodes count as disconnected until a leader
// answers again.
func (w *watcher) loseLeader(lose func()) {
	w.disconnectAll(true)
	lose()
	w.disconnectAll(false)
}

func (w *watcher) disconnectAll(begin bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.losingLeader, w.leads = begin, ""
	for _, m := range w.machines {
		if !w.isDisconnected(m) {
			w.h.disconnected[m] = append(w.h.disconnected[m], workload.Span{From: time.Now()})
		}
	}
}

// state returns the leader and the state that it reports for a node.
func (w *watcher) state(machine string) (leader string, s swarm.NodeState) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leads, w.states[machine]
}

// allConnected reports whether every node is connected to the leader.
func (w *watcher) allConnected() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.machines {
		if w.isDisconnected(m) {
			return false
		}
	}
	return w.leads != ""
}
