package hosts

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
)

func service(name string, replicas uint64) api.ServiceSpec {
	return api.ServiceSpec{
		Annotations:  api.Annotations{Name: name},
		TaskTemplate: api.TaskSpec{ContainerSpec: &api.ContainerSpec{Image: Image}},
		Mode:         api.ServiceMode{Replicated: &api.ReplicatedService{Replicas: &replicas}},
	}
}

// running returns the host of each running container.
func (s *Swarm) running() (on []string) {
	for _, h := range s.Hosts {
		for range h.Containers.Running() {
			on = append(on, h.name)
		}
	}
	return on
}

// settled waits until exactly n containers run on live hosts, and checks that this lasts.
func (s *Swarm) settled(within time.Duration, n int) {
	s.t.Helper()
	Until(s.t, within, fmt.Sprintf("%d containers", n), func() bool { return len(s.running()) == n })
	time.Sleep(30 * time.Second)
	if now := s.running(); len(now) != n {
		s.t.Fatalf("%d containers became %v", n, now)
	}
}

// TestAHostIsLost: whichever host is lost, its tasks run elsewhere and writes still succeed. After it comes
// back, it is used again.
func TestAHostIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 3, 2)
		defer s.Close()
		if _, err := s.API().Services.Create(t.Context(), service("web", 10), control.ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
		s.settled(time.Minute, 10)
		for i, h := range s.Hosts {
			h.Cut()
			Until(t, 10*time.Second, "its tasks run elsewhere", func() bool { return len(s.running()) == 10 })
			if _, err := s.API().Configs.Create(t.Context(),
				api.ConfigSpec{Annotations: api.Annotations{Name: fmt.Sprint("c", i)}, Data: []byte("x")}); err != nil {
				t.Errorf("a write without %s: %v", h.name, err)
			}
			h.Power()
			s.settled(time.Minute, 10)
		}
		if all, err := s.API().Configs.List(t.Context(), nil); err != nil || len(all) != len(s.Hosts) {
			t.Errorf("%d configs, %v", len(all), err)
		}
	})
}

// TestNetworkPartition: the minority keeps serving, and no surplus container remains after the partition
// heals.
func TestNetworkPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 3, 2)
		defer s.Close()
		if _, err := s.API().Services.Create(t.Context(), service("web", 10), control.ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
		s.settled(time.Minute, 10)
		few := []*Host{s.Hosts[0], s.Hosts[3]} // a manager, the first leader, and a worker
		had := 0
		for _, h := range few {
			had += len(h.Containers.Running())
		}
		s.LAN.Move(1, few[0].ip, few[1].ip)
		Until(t, 30*time.Second, "the majority replaces the unreachable tasks", func() bool { return len(s.running()) == 10+had })
		s.LAN.Move(0, few[0].ip, few[1].ip)
		s.settled(time.Minute, 10)
	})
}

// TestDaemonRestartsLeaveContainersRunning stops and starts the daemons.
func TestDaemonRestartsLeaveContainersRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 3, 1)
		defer s.Close()
		if _, err := s.API().Services.Create(t.Context(), service("web", 8), control.ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
		s.settled(time.Minute, 8)
		ids := func() (all []string) {
			for _, h := range s.Hosts {
				for _, c := range h.Containers.Running() {
					if c.State == container.StateRunning {
						all = append(all, c.ID)
					}
				}
			}
			return all
		}
		before := ids()
		for _, h := range slices.Concat(s.Hosts, s.Hosts) {
			h.Stop()
			h.Start()
			time.Sleep(20 * time.Second)
		}
		if after := ids(); !slices.Equal(before, after) {
			t.Errorf("containers were replaced:\n%v\n%v", before, after)
		}
	})
}

// completeContainers lets n containers exit successfully.
func (s *Swarm) completeContainers(n int) {
	for _, h := range s.Hosts {
		for _, c := range h.Containers.Running() {
			if n > 0 {
				h.Containers.Exit(c.Labels[cluster.LabelTaskName], 0)
				n--
			}
		}
	}
}

// TestAJobOutlivesItsHosts: each task completes once, whichever host is lost meanwhile.
func TestAJobOutlivesItsHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 3, 2)
		defer s.Close()
		total, most := uint64(12), uint64(4)
		job := service("migrate", 0)
		job.Mode = api.ServiceMode{ReplicatedJob: &api.ReplicatedJob{TotalCompletions: &total, MaxConcurrent: &most}}
		if _, err := s.API().Services.Create(t.Context(), job, control.ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
		done := func() uint64 {
			all, err := s.API().Services.List(t.Context(), nil, true)
			if err != nil || len(all) != 1 {
				t.Fatalf("%d services, %v", len(all), err)
			}
			return all[0].ServiceStatus.CompletedTasks
		}
		for i, h := range s.Hosts {
			h.Cut()
			Until(t, time.Minute, "four tasks run without "+h.name, func() bool { return len(s.running()) == 4 })
			s.completeContainers(2)
			Until(t, time.Minute, "two more are done", func() bool { return done() == uint64(2*(i+1)) })
			h.Power()
		}
		Until(t, time.Minute, "the last two run", func() bool { return len(s.running()) == 2 })
		s.completeContainers(2)
		s.settled(time.Minute, 0)
		if n := done(); n != total {
			t.Errorf("%d tasks have completed", n)
		}
	})
}

// leader returns the leader's host.
func (s *Swarm) leader() (l *Host) {
	s.t.Helper()
	Until(s.t, time.Minute, "a leader", func() bool {
		for _, h := range s.Hosts {
			if c, err := h.Control(); !h.off && err == nil && c.Raft.IsLeader() {
				l = h
			}
		}
		return l != nil
	})
	return l
}

// TestAPartitionedLeaderServesNoStaleReads: for a while the old leader does not know of the new one. It must
// not deny writes that the new leader has confirmed.
func TestAPartitionedLeaderServesNoStaleReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 3, 0)
		defer s.Close()
		for i := range 5 {
			old := s.leader()
			c, err := old.Control()
			if err != nil {
				t.Fatal(err)
			}
			s.LAN.Move(1, old.ip)
			name := fmt.Sprint("c", i)
			Until(t, 10*time.Second, "a write succeeds without the partitioned leader", func() bool {
				for _, h := range s.Hosts {
					other, err := h.Control()
					if h == old || err != nil || !other.Raft.IsLeader() {
						continue
					}
					_, err = other.Configs.Create(t.Context(), api.ConfigSpec{Annotations: api.Annotations{Name: name}, Data: []byte("x")})
					return err == nil
				}
				return false
			})
			if _, err := c.Calls.Forwarder.Forward(t.Context(), "config", false, []byte(`{"Ref":"`+name+`"}`)); errdefs.IsNotFound(err) {
				t.Errorf("the former leader %s returned a stale not found for %s", old.name, name)
			}
			s.LAN.Move(0, old.ip)
			time.Sleep(20 * time.Second)
		}
	})
}

// TestAWorkerRejoinsAfterMissingARootRotation: a worker is away while one rotation of the root CA completes
// and the next begins.
func TestAWorkerRejoinsAfterMissingARootRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 1, 2)
		defer s.Close()
		c, holds, misses := s.API(), s.Hosts[1], s.Hosts[2]
		rotate := func() {
			t.Helper()
			sw, err := c.Swarm.Get(t.Context())
			sw.Spec.CAConfig.ForceRotate++
			if err := errors.Join(err, c.Swarm.Update(t.Context(), sw.Version.Index, sw.Spec, control.UpdateFlags{})); err != nil {
				t.Fatal(err)
			}
		}
		ended := func() bool { sw, err := c.Swarm.Get(t.Context()); return err == nil && !sw.RootRotationInProgress }
		issuer := func() string {
			n, err := c.Nodes.Get(t.Context(), misses.NodeID())
			if err != nil {
				t.Fatal(err)
			}
			return string(n.Description.TLSInfo.CertIssuerPublicKey)
		}
		holds.Stop()
		before := issuer()
		rotate()
		Until(t, time.Minute, "the worker has a new certificate", func() bool { return issuer() != before })
		misses.Stop()
		holds.Start()
		Until(t, time.Minute, "the new root takes over", ended)
		rotate()
		time.Sleep(time.Minute)
		misses.Start()
		Until(t, time.Minute, "the second new root takes over", ended)
	})
}

// TestAManagerRejoinsTheRaftGroup: a partitioned manager is demoted and promoted without noticing either.
// Then a half-done demotion is reverted. In both cases it has left the Raft group and must be added again.
func TestAManagerRejoinsTheRaftGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(t, 3, 0)
		defer s.Close()
		lead := s.leader()
		c, err := lead.Control()
		if err != nil {
			t.Fatal(err)
		}
		away := s.Hosts[(slices.Index(s.Hosts, lead)+1)%3]
		id, log := away.NodeID(), c.Raft.(*raftlog.Log)
		look := func() api.Node {
			t.Helper()
			n, err := c.Nodes.Get(t.Context(), id)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
		become := func(role api.NodeRole) {
			t.Helper()
			n := look()
			n.Spec.Role = role
			if err := c.Nodes.Update(t.Context(), id, n.Version.Index, n.Spec); err != nil {
				t.Fatal(err)
			}
		}
		counted := func() bool {
			m := look().ManagerStatus
			return m != nil && m.Reachability == api.ReachabilityReachable && len(log.Members()) == 3
		}

		s.LAN.Move(1, away.ip)
		time.Sleep(10 * time.Second)
		become(api.NodeRoleWorker)
		Until(t, time.Minute, "the node is no longer a manager", func() bool { return look().ManagerStatus == nil })
		become(api.NodeRoleManager)
		s.LAN.Move(0, away.ip)
		Until(t, time.Minute, "it is back in the group", counted)

		if err := log.RemoveServer(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		become(api.NodeRoleManager)
		Until(t, time.Minute, "it is back again", counted)
	})
}
