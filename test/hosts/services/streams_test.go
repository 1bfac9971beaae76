//go:build root

package services

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestStreamsOfAQuietTask reaches a task on a worker through a manager. The task writes three lines and no more.
func TestStreamsOfAQuietTask(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "w1")
	f.Do("m1", "service create --detach --no-resolve-image --name quiet --label com.docker.stack.namespace=s --constraint node.hostname==w1 busybox sh -c",
		`echo first; printf 'begin%0300000d\n' 0; echo last; sleep 1d`)
	f.Running("m1", "quiet", 1)
	t.Run("a tail has whole lines", func(t *testing.T) {
		f := f.In(t)
		f.CLI = "skep"
		f.Eventually("it has written", func() string {
			if f.Do("m1", "logs --tail 1 quiet.1") != "last" {
				return "not the last line"
			}
			return ""
		})
		for _, line := range []string{"logs --tail 2 quiet.1", "service logs --tail 2 quiet", "stack logs --tail 2 s"} {
			if out := f.Do("m1", line); strings.Contains(out, "first") || !strings.Contains(out, "begin") || !strings.HasSuffix(out, "last") {
				t.Errorf("%s: %d bytes: %.60q", line, len(out), out)
			}
		}
	})
	t.Run("vanished clients free their connections", func(t *testing.T) { vanishClients(f.In(t)) })
	t.Run("a power cut is named", func(t *testing.T) {
		f := f.In(t)
		f.Skep("machine", "kill", "w1")
		f.Skep("machine", "start", "w1")
		f.Eventually("the task has the reason", func() string {
			if out := f.Do("m1", "service ps --no-trunc quiet"); !strings.Contains(out, "the host went down") {
				return out
			}
			return ""
		})
	})
}

// vanishClients attaches to the task quiet.1 until its node accepts no more connections, and closes them.
func vanishClients(f *fleet.Fleet) {
	t := f.T
	var clients []net.Conn
	for full := false; !full; {
		c, err := net.Dial("unix", f.Socket("m1"))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		clients = append(clients, c)
		fmt.Fprint(c, "POST /containers/quiet.1/attach?stream=1&stdout=1 HTTP/1.1\r\nHost: skep\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		full = resp.StatusCode != http.StatusSwitchingProtocols
	}
	if r := f.Try("m1", "exec quiet.1 true"); !strings.Contains(r.Err, "maximum") {
		t.Fatalf("with %d clients: %+v", len(clients), r)
	}
	for _, c := range clients {
		c.Close()
	}
	f.Eventually("exec works again", func() string { return f.Try("m1", "exec quiet.1 true").Err })
	f.Eventually("the node has disconnected from the container", func() string {
		if n := strings.TrimSpace(f.Skep("machine", "ssh", "w1", "ls /proc/$(cat /run/skep.pid)/fd | wc -l")); len(n) > 2 {
			return "its daemon has " + n + " open files"
		}
		return ""
	})
}
