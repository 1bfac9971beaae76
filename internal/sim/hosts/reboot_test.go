package hosts

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/nodes"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// site is a swarm of three managers and a worker. Each has a replica of db, with a directory.
type site struct {
	*Swarm
	rebooted []string
	off      *Host
	offSince time.Time
}

func withSite(t *testing.T, play func(*testing.T, *site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{Swarm: New(t, 3, 1)}
		defer s.Close()
		one, db := service("one", 1), service("db", 4)
		one.UpdateConfig = &api.UpdateConfig{Order: api.UpdateOrderStartFirst}
		db.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/tmp", Target: "/data"}}
		time.Sleep(5 * time.Second)
		for _, spec := range []api.ServiceSpec{db, one, service("two", 2)} {
			if _, err := s.API().Services.Create(t.Context(), spec, control.ServiceOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		s.settled(time.Minute, 7)
		play(t, s)
	})
}

func (s *site) nodes() *nodes.API {
	a, err := membership.Nodes(s.leader().Node)
	if err != nil {
		s.t.Fatal(err)
	}
	return a
}

func (s *site) rebootAll() {
	if _, err := s.nodes().Reboot(s.t.Context(), skepapi.RebootRequest{All: true, Settle: 5 * time.Second}); err != nil {
		s.t.Fatal(err)
	}
}

// run lets time pass. A host that is told to reboot is off for away. Meanwhile the services without data must have a
// task, and no replica of db may start on another host.
func (s *site) run(d, away time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for _, h := range s.Hosts {
			if !h.firmware.ordered.Swap(false) {
				continue
			}
			if s.off != nil {
				s.t.Fatalf("%s reboots while %s is off", h.name, s.off.name)
			}
			if left := h.Containers.Running(); len(left) != 1 {
				s.t.Errorf("%s reboots with %d containers", h.name, len(left))
			}
			h.Halt(s.t.Context())
			h.Cut()
			s.off, s.offSince, s.rebooted = h, time.Now(), append(s.rebooted, h.name)
		}
		if one, two, db := s.countContainers("one"), s.countContainers("two"), s.countContainers("db"); one == 0 || two == 0 || db < 3 || s.off != nil && db > 3 {
			s.t.Fatalf("after the reboots of %v, one has %d containers, two %d and db %d", s.rebooted, one, two, db)
		}
		if s.off != nil && time.Since(s.offSince) > away {
			if s.failure() == "" && slices.ContainsFunc(s.leader().Problems(s.t.Context()), func(p skepapi.ProblemStatus) bool {
				return p.Severity == skepapi.SeverityError
			}) {
				s.t.Errorf("the reboot of %s is an error", s.off.name)
			}
			s.off.Power()
			s.off = nil
		}
	}
}

// failure returns the reason of the problem reboot-failed, or "".
func (s *site) failure() string {
	for _, p := range s.leader().Problems(s.t.Context()) {
		if p.Condition == string(health.RebootFailed) {
			return p.Reason
		}
	}
	return ""
}

func TestRebootsKeepServices(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.rebootAll()
		s.run(38*time.Second, 20*time.Second)
		s.rebootAll() // the first node is not rebooted again
		s.run(3*time.Minute, 20*time.Second)
		if want := []string{"host4", "host2", "host3", "host1"}; !slices.Equal(s.rebooted, want) {
			t.Errorf("rebooted %v, want %v", s.rebooted, want)
		}
		all, err := s.nodes().Reboots(t.Context())
		if err != nil || slices.ContainsFunc(all, func(n skepapi.RebootStatus) bool { return n.Completed.IsZero() }) || len(s.running()) != 7 {
			t.Errorf("containers run on %v, and the reboots are %+v, %v", s.running(), all, err)
		}
	})
}

func TestRebootsStopIfANodeStaysAway(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.rebootAll()
		s.run(17*time.Minute, 16*time.Minute)
		if len(s.rebooted) != 1 || !strings.Contains(s.failure(), "did not return") || len(s.running()) != 7 {
			t.Errorf("rebooted %v, containers run on %v, and the problem is %q", s.rebooted, s.running(), s.failure())
		}
		if _, err := s.nodes().Reboot(t.Context(), skepapi.RebootRequest{All: true}); err == nil {
			t.Error("another reboot is accepted")
		}
	})
}

func TestARefusedRebootIsUndone(t *testing.T) {
	withSite(t, func(t *testing.T, s *site) {
		s.Hosts[3].firmware.refusal.Store(new(errors.New("reboot.target is masked")))
		s.rebootAll()
		s.run(30*time.Second, 0)
		if ready := s.API().Store.View().Node(s.Hosts[3].NodeID()).Ready(); len(s.rebooted) > 0 || !strings.Contains(s.failure(), "masked") || !ready {
			t.Fatalf("rebooted %v, the node is ready: %v, and the problem is %q", s.rebooted, ready, s.failure())
		}
		s.Hosts[3].firmware.refusal.Store(nil)
		if _, err := s.nodes().CancelReboots(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.rebootAll()
		if s.run(2*time.Minute, 5*time.Second); len(s.rebooted) != 4 || s.failure() != "" {
			t.Errorf("rebooted %v, and the problem is %q", s.rebooted, s.failure())
		}
	})
}
