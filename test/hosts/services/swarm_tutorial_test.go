//go:build root

package services

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestSwarmTutorial follows the Swarm mode tutorials of Docker 1.12: it creates a swarm and a
// service, then kills a container and the leader.
func TestSwarmTutorial(t *testing.T) {
	fleet.Parallel(t)
	fleet.OneCLI(t, "docker", func(t *testing.T, cli string) {
		f := fleet.New(t, "manager1", "manager2", "manager3", "worker1")
		f.CLI = cli
		nodes := []string{"manager1", "manager2", "manager3", "worker1"}
		walkInit(f)
		walkTokens(f)
		walkInfo(f)
		f.Load("nginx", nodes...)
		walkService(f, nodes)
		walkKillContainer(f)
		leader := walkKillLeader(f)
		walkReturn(f, leader)
	})
}

func walkInit(f *fleet.Fleet) {
	out := f.Do("manager1", "swarm init --advertise-addr eth0 --listen-addr eth0:2377")
	if !strings.HasPrefix(out, "Swarm initialized: current node (") || !strings.Contains(out, "swarm join --token SWMTKN-1-") {
		f.T.Fatalf("swarm init said:\n%s", out)
	}
	manager := f.Do("manager1", "swarm join-token -q manager")
	worker := f.Do("manager1", "swarm join-token -q worker")
	for _, n := range []string{"manager2", "manager3"} {
		if out := f.Do(n, "swarm join --token "+manager+" --advertise-addr eth0 --listen-addr eth0:2377 "+f.IP("manager1")+":2377"); out != "This node joined a swarm as a manager." {
			f.T.Fatalf("%s said %q", n, out)
		}
	}
	if out := f.Do("worker1", "swarm join --token "+worker+" "+f.IP("manager1")+":2377"); out != "This node joined a swarm as a worker." {
		f.T.Fatalf("worker1 said %q", out)
	}
	f.Eventually("node ls shows four ready nodes, one leader, two reachable", func() string {
		ls := f.Do("manager1", "node ls")
		if strings.Count(ls, "Ready") == 4 && strings.Count(ls, "Leader") == 1 && strings.Count(ls, "Reachable") == 2 {
			return ""
		}
		return "nodes: " + ls
	})
	f.Refused(1, "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state.", "worker1", "node ls")
	f.Refused(1, "This node is already part of a swarm.", "worker1", "swarm join --token "+worker+" "+f.IP("manager1")+":2377")
}

func walkTokens(f *fleet.Fleet) {
	old := f.Do("manager1", "swarm join-token -q worker")
	shown := f.Do("manager1", "swarm join-token worker")
	if !strings.Contains(shown, old) || !strings.Contains(shown, "To add a worker to this swarm, run the following command:") {
		f.T.Fatalf("join-token said:\n%s", shown)
	}
	rotated := f.Do("manager1", "swarm join-token --rotate worker")
	if !strings.Contains(rotated, "Successfully rotated worker join token.") {
		f.T.Fatalf("join-token --rotate said:\n%s", rotated)
	}
	fresh := f.Do("manager2", "swarm join-token -q worker")
	if fresh == old || !strings.Contains(rotated, fresh) {
		f.T.Fatalf("after rotation manager2 shows %s; it was %s", fresh, old)
	}
	if was := f.Do("manager1", "swarm join-token -q manager"); strings.Contains(f.Do("manager1", "swarm join-token --rotate manager"), was) {
		f.T.Errorf("the managers' token is still %s", was)
	}
	f.Skep("machine", "create", "stranger")
	f.Refused(1, "A valid join token is necessary to join this cluster", "stranger", "swarm join --token "+old+" "+f.IP("manager1")+":2377")
	if s := f.Do("stranger", "info --format {{.Swarm.LocalNodeState}}"); s != "inactive" {
		f.T.Fatalf("a refused join left the node %s", s)
	}
	f.Skep("machine", "rm", "-f", "stranger")
}

func walkInfo(f *fleet.Fleet) {
	if out := f.Do("manager1", "version"); !strings.Contains(out, "Client:") || !strings.Contains(out, "Server:") {
		f.T.Errorf("version:\n%s", out)
	}
	info := f.Do("manager1", "info")
	for _, want := range []string{"Swarm: active", "Is Manager: true", "Managers: 3", "Nodes: 4", "Node Address: " + f.IP("manager1")} {
		if !strings.Contains(info, want) {
			f.T.Errorf("info has no %q:\n%s", want, info)
		}
	}
	if info := f.Do("worker1", "info"); !strings.Contains(info, "Is Manager: false") {
		f.T.Errorf("a worker's info:\n%s", info)
	}
}

func walkService(f *fleet.Fleet, nodes []string) {
	id := f.Do("manager1", "service create --detach --name nginx --replicas 5 -p 8080:80 nginx")
	if out := f.Do("manager1", "service inspect "+id[:2]); !strings.Contains(out, `"Replicas": 5`) {
		f.T.Errorf("service inspect:\n%s", out)
	}
	up := f.Running("manager1", "nginx", 5)
	if n := fleet.PerNode(up); len(n) != 4 {
		f.T.Errorf("five tasks on %v: want every node used", n)
	}
	if ls := f.Do("manager2", "service ls"); !strings.Contains(ls, "5/5") || !strings.Contains(ls, "*:8080->80/tcp") {
		f.T.Errorf("service ls on a follower:\n%s", ls)
	}
	for _, n := range nodes {
		serves(f, n, "nginx")
	}
}

// serves waits until the response from a machine's port 8080 contains words.
func serves(f *fleet.Fleet, machine, words string) {
	f.T.Helper()
	addr := "http://" + f.IP(machine) + ":8080/"
	f.Eventually(addr, func() string {
		c := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
		resp, err := c.Get(addr)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil || !strings.Contains(string(body), words) {
			return fmt.Sprintf("%v %q", err, body)
		}
		return ""
	})
}

// slot returns the running task of a slot.
func slot(f *fleet.Fleet, ts []fleet.Task, name string) fleet.Task {
	f.T.Helper()
	i := slices.IndexFunc(ts, func(t fleet.Task) bool { return t.Name == name })
	if i < 0 {
		f.T.Fatalf("no %s in %+v", name, ts)
	}
	return ts[i]
}

// kill kills a task's container on its node, by a prefix of its ID.
func kill(f *fleet.Fleet, t fleet.Task) {
	f.T.Helper()
	id := f.Container(t)[:6]
	if out := f.Do(t.Node, "inspect "+id); !strings.Contains(out, `"com.docker.swarm.task.id": "`+t.ID) {
		f.T.Errorf("inspect %s:\n%s", id, out)
	}
	f.Do(t.Node, "kill "+id)
}

func walkKillContainer(f *fleet.Fleet) {
	victim := slot(f, f.Running("manager1", "nginx", 5), "nginx.3")
	kill(f, victim)
	f.Eventually("the killed task in the history", func() string {
		for _, t := range f.Tasks("manager1", "nginx") {
			if t.ID == victim.ID && t.Name == "nginx.3" {
				if strings.HasPrefix(t.State, "Failed") && t.Err == "task: non-zero exit (137)" {
					return ""
				}
			}
		}
		return f.Do("manager1", "service ps nginx")
	})
	f.Running("manager1", "nginx", 5)
	if ps := f.Do("manager1", "service ps nginx"); !strings.Contains(ps, ` \_ nginx.3`) {
		f.T.Errorf("service ps shows no history of nginx.3:\n%s", ps)
	}
}

func walkKillLeader(f *fleet.Fleet) string {
	old := f.Leader("manager1")
	rest := slices.DeleteFunc([]string{"manager1", "manager2", "manager3"}, func(n string) bool { return n == old })
	if len(rest) != 2 {
		f.T.Fatalf("%q leads", old)
	}
	f.Skep("machine", "kill", old)
	f.Eventually("another leader, the old one unreachable and down", func() string {
		ls := f.Try(rest[0], "node ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}").Out
		now := f.Leader(rest[0])
		if now != "" && now != old && strings.Contains(ls, old+" Down Unreachable") {
			return ""
		}
		return "nodes: " + ls
	})
	f.Eventually("the lost host's tasks run elsewhere", func() string {
		up := 0
		for _, t := range f.Tasks(rest[0], "nginx", "desired-state=running") {
			if t.Node != old && strings.HasPrefix(t.State, "Running") {
				up++
			}
		}
		if up == 5 {
			return ""
		}
		return "tasks: " + f.Try(rest[0], "service ps nginx").Out
	})
	for _, n := range rest {
		serves(f, n, "nginx")
	}
	return old
}

func walkReturn(f *fleet.Fleet, back string) {
	via := "worker1"
	for _, m := range []string{"manager1", "manager2", "manager3"} {
		if m != back {
			via = m
		}
	}
	before := f.Running(via, "nginx", 5)
	f.Skep("machine", "start", back)
	f.Eventually(back+" is ready and reachable again", func() string {
		ls := f.Try(via, "node ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}").Out
		if strings.Contains(ls, back+" Ready Reachable") {
			return ""
		}
		return "nodes: " + ls
	})
	after := f.Running(via, "nginx", 5)
	if fleet.PerNode(after)[back] != 0 {
		f.T.Errorf("tasks were rebalanced onto the returned node: %+v", after)
	}
	// One of two tasks of a node dies: its replacement goes to the empty node.
	for node, n := range fleet.PerNode(before) {
		if n < 2 {
			continue
		}
		i := slices.IndexFunc(after, func(t fleet.Task) bool { return t.Node == node })
		kill(f, after[i])
		f.Eventually("the replacement on the empty node", func() string {
			for _, t := range f.Tasks(via, "nginx", "desired-state=running") {
				if t.Name == after[i].Name && t.Node == back && strings.HasPrefix(t.State, "Running") {
					return ""
				}
			}
			return "tasks: " + f.Try(via, "service ps nginx").Out
		})
		return
	}
	f.T.Fatalf("no node has two of five tasks: %+v", before)
}
