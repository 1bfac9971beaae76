//go:build root

package engineapi

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	notInSwarm = `This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.`
	workerOnly = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state."
	already    = `This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.`
	badToken   = "A valid join token is necessary to join this cluster"
)

// TestNewcomersErrors checks that common beginner mistakes get Docker's messages and exit codes,
// and change nothing. It uses the real docker command.
func TestNewcomersErrors(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "worker1")
	f.CLI = "docker"

	for _, line := range []string{"node ls", "service ls", "service ps x", "service create busybox", "swarm join-token worker", "network create -d overlay ov"} {
		f.Refused(1, notInSwarm, "manager1", line)
	}
	f.Refused(1, "This node is not part of a swarm", "manager1", "swarm leave")
	f.Refused(1, "advertise address must be a non-zero IP address or network interface (with optional port number)", "manager1", "swarm init --advertise-addr bogus")
	f.Refused(1, "listen address must be an IP address or network interface (with optional port number)", "manager1", "swarm init --listen-addr foo --advertise-addr eth0")
	f.Refused(1, "", "manager1", "swarm init --advertise-addr 192.0.2.77")
	f.Refused(1, "", "manager1", "swarm init --advertise-addr eth0:70000")
	if s := f.Do("manager1", "info --format {{.Swarm.LocalNodeState}}"); s != "inactive" {
		t.Fatalf("refused inits left the node %s", s)
	}

	f.Do("manager1", "swarm init --advertise-addr eth0")
	f.Refused(1, already, "manager1", "swarm init --advertise-addr eth0")
	addr := f.IP("manager1") + ":2377"
	token := f.Do("manager1", "swarm join-token -q worker")
	f.Refused(1, "invalid join token", "worker1", "swarm join --token foo "+addr)
	f.Refused(1, badToken, "worker1", "swarm join --token "+token[:len(token)-3]+"aaa "+addr)
	f.Refused(1, "remote CA does not match fingerprint", "worker1", "swarm join --token SWMTKN-1-00000000000000000000000000000000000000000000000000"+token[len(token)-26:]+" "+addr)
	f.Refused(1, "connection refused", "worker1", "swarm join --token "+token+" "+f.IP("manager1")+":2399")
	if s := f.Do("worker1", "info --format {{.Swarm.LocalNodeState}}"); s != "inactive" {
		t.Fatalf("refused joins left the node %s", s)
	}
	f.Do("worker1", "swarm join --token "+token+" "+addr)
	f.Refused(1, workerOnly, "worker1", "node ls")
	f.Refused(1, already, "worker1", "swarm join --token "+token+" "+addr)

	f.Do("manager1", "service create --detach --name web --publish 8080:80 skep/whoami")
	f.Refused(1, "name conflicts with an existing object: service web already exists", "manager1", "service create --detach --name web skep/whoami")
	id := f.Do("manager1", "service inspect --format {{.ID}} web")
	f.Refused(1, fmt.Sprintf("port '8080' is already in use by service 'web' (%s) as an ingress port", id), "manager1", "service create --detach --publish 8080:81 skep/whoami")
	f.Refused(1, "no such service: nosuch", "manager1", "service ps nosuch")
	f.Refused(1, "service nosuch not found", "manager1", "service rm nosuch")
	f.Refused(1, "node nosuch not found", "manager1", "node rm nosuch")
	f.Refused(1, "network nosuch not found", "manager1", "service create --detach --network nosuch skep/whoami")
	f.Refused(1, "constraint expected one operator from ==, !=", "manager1", "service create --detach --constraint foo skep/whoami")
	f.Refused(1, "invalid memory value 1024: Must be at least 4MiB", "manager1", "service create --detach --limit-memory 1k skep/whoami")
	if n := f.Do("manager1", "service ls -q"); n != id[:12] {
		t.Errorf("refused commands changed the services: %q", n)
	}
	// The task reports an image that cannot be found.
	f.Do("manager1", "service create --detach --name ghost --restart-condition none registry.invalid/no/such:1")
	f.Eventually("the task is rejected for its image", func() string {
		for _, x := range f.Tasks("manager1", "ghost") {
			if x.Err != "" {
				return ""
			}
		}
		return f.Do("manager1", "service ps ghost")
	})
	f.Refused(125, "Unable to find image", "manager1", "run registry.invalid/no/such:1")
	f.Refused(1, "last manager", "manager1", "swarm leave")
}
