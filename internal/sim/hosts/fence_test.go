package hosts

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/sim/lan"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// cuts are the ways in which a host can be cut off.
var cuts = map[string]int{"both ways": 1, "deaf": lan.SendOnly, "mute": lan.ReceiveOnly}

// countContainers counts the running containers of a service on all hosts.
func (s *Swarm) countContainers(service string) (n int) {
	for _, h := range s.Hosts {
		for _, c := range h.Containers.Running() {
			if strings.HasPrefix(c.Labels[cluster.LabelTaskName], service+".") {
				n++
			}
		}
	}
	return n
}

// TestAWorkerIsCutOff, in one direction or in both: the worker stops its fenced tasks itself, and the others
// keep running. After it reconnects, duplicates only run until it receives its assignments.
func TestAWorkerIsCutOff(t *testing.T) {
	for how, part := range cuts {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := New(t, 3, 2)
				defer s.Close()
				once := service("once", 10)
				once.Labels = map[string]string{labels.Fence: "10s"}
				for _, spec := range []api.ServiceSpec{once, service("web", 10)} {
					if _, err := s.API().Services.Create(t.Context(), spec, control.ServiceOptions{}); err != nil {
						t.Fatal(err)
					}
				}
				s.settled(time.Minute, 20)
				w := s.Hosts[4]
				s.LAN.Move(part, w.ip)
				Until(t, 30*time.Second, "the others take over", func() bool { return s.countContainers("web") == 12 })
				time.Sleep(time.Minute)
				if web, once := s.countContainers("web"), s.countContainers("once"); web != 12 || once != 10 {
					t.Errorf("%d and %d run while it is cut off", web, once)
				}
				s.LAN.Move(0, w.ip)
				Until(t, 10*time.Second, "nothing runs twice", func() bool { return s.countContainers("web") == 10 && s.countContainers("once") == 10 })
				s.settled(time.Second, 20)
			})
		})
	}
}

// withFencedTask runs play in a swarm whose only task has a fence of 10 s and ignores its stop signal. h is its host.
func withFencedTask(t *testing.T, play func(t *testing.T, s *Swarm, h *Host)) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 3, 0)
		defer s.Close()
		once := service("once", 1)
		once.Labels, once.TaskTemplate.ContainerSpec.StopGracePeriod = map[string]string{labels.Fence: "10s"}, new(time.Minute)
		if _, err := s.API().Services.Create(t.Context(), once, control.ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
		s.settled(time.Minute, 1)
		h := s.Hosts[slices.IndexFunc(s.Hosts, func(h *Host) bool { return len(h.Containers.Running()) > 0 })]
		h.Containers.IgnoreStop()
		play(t, s, h)
	})
}

// TestAFencedTaskNeverRunsTwice, whether its node returns before the deadline or not.
func TestAFencedTaskNeverRunsTwice(t *testing.T) {
	for how, part := range cuts {
		for _, away := range []time.Duration{7 * time.Second, time.Hour} {
			withFencedTask(t, func(t *testing.T, s *Swarm, h *Host) {
				s.LAN.Move(part, h.ip)
				defer time.AfterFunc(away, func() { s.LAN.Move(0, h.ip) }).Stop()
				for range 2000 {
					if time.Sleep(50 * time.Millisecond); len(s.running()) > 1 {
						t.Fatalf("%s for %v: it runs on %v", how, away, s.running())
					}
				}
				if on := s.running(); len(on) != 1 || away == time.Hour && on[0] == h.name {
					t.Errorf("%s for %v: it runs on %v after the loss of %s", how, away, on, h.name)
				}
			})
		}
	}
}

// TestAnOverdueTaskGetsNoGrace: a daemon that does not run cannot fence, but kills the task as soon as it is back.
func TestAnOverdueTaskGetsNoGrace(t *testing.T) {
	withFencedTask(t, func(t *testing.T, s *Swarm, h *Host) {
		h.Stop()
		s.settled(2*time.Minute, 2)
		h.Start()
		s.settled(8*time.Second, 1)
	})
}

// TestALeaderIsCutOff, in one direction or in both: writes still succeed and tasks keep running.
func TestALeaderIsCutOff(t *testing.T) {
	for how, part := range cuts {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := New(t, 3, 2)
				defer s.Close()
				if _, err := s.API().Services.Create(t.Context(), service("web", 10), control.ServiceOptions{}); err != nil {
					t.Fatal(err)
				}
				s.settled(time.Minute, 10)
				old := s.Hosts[0] // it created the swarm and is the leader
				s.LAN.Move(part, old.ip)
				n := 0
				Until(t, 30*time.Second, "another takes writes", func() bool {
					for _, h := range s.Hosts[1:3] {
						n++
						c, err := h.Control()
						if err != nil {
							continue
						}
						spec := api.ConfigSpec{Annotations: api.Annotations{Name: fmt.Sprint("c", n)}, Data: []byte("x")}
						if _, err := c.Configs.Create(t.Context(), spec); err == nil {
							return true
						}
					}
					return false
				})
				Until(t, 30*time.Second, "its tasks are replaced", func() bool { return len(s.running()) == 12 })
				s.LAN.Move(0, old.ip)
				Until(t, 20*time.Second, "nothing runs twice", func() bool { return len(s.running()) == 10 })
				s.settled(time.Second, 10)
			})
		})
	}
}
