package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// taskEvents checks that all managers report the same events for the four tasks of web, and only to
// clients that filter for task events.
func taskEvents(f *fleet.Fleet, since int64, managers ...string) {
	f.T.Helper()
	ask := func(m, filter string) string {
		return f.Do(m, fmt.Sprintf("events --since %d --until %d --filter %s --format", since, time.Now().Unix()+1, filter),
			`{{.Type}} {{.Action}} {{.Actor.Attributes.name}} {{.Actor.Attributes.state}}`)
	}
	first := ask(managers[0], "type=task")
	if strings.Count(first, "task create web.") != 4 || strings.Count(first, " running") != 4 {
		f.T.Errorf("%s tells of its tasks\n%s", managers[0], first)
	}
	for _, m := range managers[1:] {
		f.Eventually(m+" tells the same", func() string { // it may lag a moment
			if other := ask(m, "type=task"); other != first {
				return fmt.Sprintf("%s tells\n%s\n%s tells\n%s", managers[0], first, m, other)
			}
			return ""
		})
	}
	if all := ask(managers[0], "scope=swarm"); strings.Contains(all, "task") || !strings.Contains(all, "service create web") {
		f.T.Errorf("all events of the swarm:\n%s", all)
	}
}

// TestNodes tests promote, demote, leave, rm, update and recovery from a lost quorum.
func TestNodes(t *testing.T) {
	play(t, "m1 m2 m3 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Swarm([]string{"m1"}, []string{"m2", "m3", "w1"})
		await.Nodes(f, "m1", "m1 Ready Leader", "m2 Ready", "m3 Ready", "w1 Ready")

		if out := f.Do("m1", "node promote m2 m3"); out != "Node m2 promoted to a manager in the swarm.\nNode m3 promoted to a manager in the swarm." {
			t.Errorf("promote said %q", out)
		}
		await.Nodes(f, "m1", "m1 Ready Leader", "m2 Ready Reachable", "m3 Ready Reachable", "w1 Ready")
		f.Eventually("m3 answers as a manager", func() string { return f.Try("m3", "node ls").Err })

		f.Do("m2", "node update --label-add disk=ssd --availability pause w1")
		if out := f.Do("m1", "node inspect w1 --format {{.Spec.Labels.disk}}/{{.Spec.Availability}}"); out != "ssd/pause" {
			t.Errorf("node update left %q", out)
		}
		f.Do("m2", "node update --availability active w1")
		if out := f.Do("m1", "node inspect --pretty w1"); !strings.Contains(out, "disk=ssd") || !strings.Contains(out, "Hostname:") {
			t.Errorf("inspect --pretty:\n%s", out)
		}

		f.Eventually("each manager tells what happens", func() string { // within a second of its promotion
			now := time.Now()
			f.Do("m1", fmt.Sprintf("node update --label-add at=%d w1", now.UnixNano()))
			for _, m := range []string{"m1", "m2", "m3"} {
				if f.Do(m, fmt.Sprintf("events --since %d --until %d --filter type=node", now.Unix(), now.Unix()+1)) == "" {
					return m + " is silent"
				}
			}
			return ""
		})
		since := time.Now().Unix()
		f.Do("m1", "service create --detach --name web --replicas 4 skep/whoami")
		f.Running("m1", "web", 4)
		taskEvents(f, since, "m1", "m2", "m3")
		if out := f.Do("m1", "node ps w1"); !strings.Contains(out, "web.") {
			t.Errorf("node ps w1:\n%s", out)
		}

		if out := f.Do("m1", "node demote m3"); out != "Manager m3 demoted in the swarm." {
			t.Errorf("demote said %q", out)
		}
		await.Nodes(f, "m1", "m1 Ready Leader", "m2 Ready Reachable", "m3 Ready", "w1 Ready")
		f.Eventually("m3 knows that it is a worker", func() string {
			if r := f.Try("m3", "node ls"); r.Exit != 1 || !strings.Contains(r.Err, "This node is not a swarm manager") {
				return fmt.Sprintf("node ls: %+v", r)
			}
			return ""
		})
		f.Running("m1", "web", 4) // its tasks kept running

		f.Refused(1, "is not down and can't be removed", "m1", "node rm w1")
		if out := f.Do("w1", "swarm leave"); out != "Node left the swarm." {
			t.Errorf("leave said %q", out)
		}
		await.Nodes(f, "m1", "m1 Ready Leader", "m2 Ready Reachable", "m3 Ready", "w1 Down")
		f.Running("m1", "web", 4)
		f.Do("m1", "node rm w1")
		await.Nodes(f, "m1", "m1 Ready Leader", "m2 Ready Reachable", "m3 Ready")
		if out := f.Do("w1", "ps -aq"); out != "" {
			t.Errorf("containers are left on a node that left: %s", out)
		}

		f.Do("m1", "swarm update --task-history-limit 2 --cert-expiry 48h")
		f.Eventually("every manager knows", func() string {
			out := f.Do("m2", "info")
			if strings.Contains(out, "Task History Retention Limit: 2") && strings.Contains(out, "Expiry Duration: 2 days") {
				return ""
			}
			return out
		})

		// The other manager is lost for good. The last one forces a new cluster with the existing state.
		f.Skep("machine", "kill", "m2")
		f.Refused(1, "", "m1", "service create --detach --name lost skep/whoami")
		f.Do("m1", "swarm init --force-new-cluster --advertise-addr eth0")
		f.Eventually("the lost host is found dead before its heartbeat is overdue", func() string {
			if r := f.Try("m1", "node inspect m2 -f {{.Status.Message}}"); strings.TrimSpace(r.Out) != "the host does not answer" {
				return r.Out + r.Err
			}
			return ""
		})
		f.Eventually("one manager leads with the old state", func() string {
			ls := f.Try("m1", "service ls")
			nodes := f.Try("m1", "node ls")
			if strings.Contains(ls.Out, "web") && strings.Contains(nodes.Out, "Leader") {
				return ""
			}
			return "it says " + ls.Out + ls.Err + nodes.Out + nodes.Err
		})
		f.Eventually("the service is at its number", func() string {
			if out := f.Try("m1", "service ls --filter name=web --format {{.Replicas}}").Out; strings.TrimSpace(out) != "4/4" {
				return "it is " + out
			}
			return ""
		})
	})
}
