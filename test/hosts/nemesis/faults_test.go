//go:build root

package nemesis

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// fault is one way to break a host and to repair it.
type fault struct {
	name           string
	target         func(*nemesis) string
	inject, repair func(n *nemesis, host string)
	least, most    time.Duration // bounds of the time between inject and repair
}

var faults = []fault{
	{"power cut of", (*nemesis).manager, powerOff, powerOn, time.Second, 8 * time.Second},
	{"power cut of", (*nemesis).worker, powerOff, powerOn, time.Second, 8 * time.Second},
	{"the death of the daemon on", (*nemesis).any, signalDaemon("KILL"), noRepair, 0, time.Second},
	{"a hanging daemon on", (*nemesis).any, signalDaemon("STOP"), signalDaemon("CONT"), 5 * time.Second, 20 * time.Second},
	{"a partition from", (*nemesis).any, partitionCommand("partition"), partitionCommand("heal"), 3 * time.Second, 10 * time.Second},
	{"demotion of", (*nemesis).manager, changeRole("demote"), changeRole("promote"), 0, 5 * time.Second},
	{"removal of", (*nemesis).manager, demoteAndLeave, rejoinAs("manager"), 0, 5 * time.Second},
	{"the leaving of", (*nemesis).worker, leaveSwarm, rejoinAs("worker"), 0, 5 * time.Second},
	{"flipped bytes in the log of", (*nemesis).manager, corruptLog, noRepair, 0, time.Second},
	{"a full disk on", (*nemesis).any, fillDisk, freeDisk, 5 * time.Second, 15 * time.Second},
	{"another root while the power is off at", (*nemesis).any, startRootRotation, finishRootRotation, time.Second, 8 * time.Second},
	{"a lock and a power cut on", (*nemesis).manager, lockAndPowerOff, powerOnAndUnlock, time.Second, 8 * time.Second},
	{"a clock that jumps on", (*nemesis).any, clockJumps, clockJumpsBack, 2 * time.Second, 10 * time.Second},
}

// slowFaults are added when SKEP_NEMESIS is set. They need an extra host and much time.
var slowFaults = []fault{
	{"a copy of", (*nemesis).any, startClone, stopClone, 0, 5 * time.Second},
	{"a move to another host and back of", (*nemesis).manager, moveToSpare, moveFromSpare, 5 * time.Second, 10 * time.Second},
}

// spare is a host outside the swarm. It is off until it gets a copy of another host's disk.
const spare = "standin"

// cloneToSpare shuts a host down and copies its disk to the spare host.
func cloneToSpare(n *nemesis, host string) {
	n.f.Skep("machine", "stop", host)
	from, to := n.f.DataRoot(host)+".img", n.f.DataRoot(spare)+".img"
	n.f.Eventually("the disks of both are unmounted", func() string { // the kernel unmounts them after the last process exits
		in, err := exec.Command("sh", "-c", `losetup -j "$0"; losetup -j "$1"`, from, to).CombinedOutput()
		if err != nil {
			return fmt.Sprintf("%v: %s", err, in)
		}
		return string(in)
	})
	if out, err := exec.Command("cp", "--sparse=always", from, to).CombinedOutput(); err != nil {
		n.f.T.Fatalf("%v: %s", err, out)
	}
}

// startClone runs a host and its clone at the same time. The clone starts second, because only the
// order tells the two apart.
func startClone(n *nemesis, host string) {
	cloneToSpare(n, host)
	powerOn(n, host)
	n.f.Eventually(host+" is back", func() string {
		if r := n.f.Try(n.via(host), "node inspect --format {{.Status.State}} "+host); strings.TrimSpace(r.Out) != "ready" {
			return r.Out + r.Err
		}
		return ""
	})
	powerOn(n, spare)
}

func stopClone(n *nemesis, _ string) {
	await.DuplicateRefused(n.f, spare)
	powerOff(n, spare)
}

func moveToSpare(n *nemesis, host string) {
	cloneToSpare(n, host)
	powerOn(n, spare)
}

func moveFromSpare(n *nemesis, host string) {
	n.f.Skep("machine", "stop", spare)
	powerOn(n, host)
}

// noRepair is the repair of a fault that the host recovers from by itself.
func noRepair(*nemesis, string) {}

func powerOff(n *nemesis, host string) { n.f.Skep("machine", "kill", host) }

func powerOn(n *nemesis, host string) { n.f.Skep("machine", "start", host) }

// startRootRotation starts a root CA rotation while a host is off, which keeps it from completing.
func startRootRotation(n *nemesis, host string) {
	powerOff(n, host)
	n.retry(host, "swarm ca --rotate --detach")
}

func finishRootRotation(n *nemesis, host string) {
	powerOn(n, host)
	n.f.Eventually("the next root takes over", func() string {
		var s swarm.Swarm
		if err := n.f.Call(n.via(host), "GET", "/swarm", nil, &s); err != nil || s.RootRotationInProgress {
			return fmt.Sprint("it has not yet, or ", err)
		}
		return ""
	})
}

// lockAndPowerOff enables autolock and cuts a manager's power, possibly before it has applied the change.
func lockAndPowerOff(n *nemesis, host string) {
	n.retry(host, "swarm update --autolock=true")
	powerOff(n, host)
}

func powerOnAndUnlock(n *nemesis, host string) {
	key := n.retry(host, "swarm unlock-key --quiet")
	powerOn(n, host)
	n.f.Eventually(host+" is unlocked", func() string {
		var i system.Info
		err := n.f.Call(host, "GET", "/info", nil, &i)
		if err == nil && i.Swarm.LocalNodeState == swarm.LocalNodeStateLocked {
			err = n.f.Call(host, "POST", "/swarm/unlock", swarm.UnlockRequest{UnlockKey: key}, nil)
		}
		if err != nil || i.Swarm.LocalNodeState != swarm.LocalNodeStateActive {
			return fmt.Sprint(i.Swarm.LocalNodeState, ", ", err)
		}
		return ""
	})
	n.retry(host, "swarm update --autolock=false") // the other faults do not unlock managers
}

func signalDaemon(sig string) func(*nemesis, string) {
	return func(n *nemesis, host string) { n.f.Inside(host, "kill -"+sig+" $(cat /run/skep.pid)") }
}

func partitionCommand(how string) func(*nemesis, string) {
	return func(n *nemesis, host string) { n.f.Skep("machine", how, host) }
}

func changeRole(how string) func(*nemesis, string) {
	return func(n *nemesis, host string) { n.retry(host, "node "+how+" "+host) }
}

func leaveSwarm(n *nemesis, host string) { n.f.Do(host, "swarm leave") }

func demoteAndLeave(n *nemesis, host string) {
	n.retry(host, "node demote "+host)
	n.f.Eventually(host+" is a worker", func() string {
		var i system.Info
		if err := n.f.Call(host, "GET", "/info", nil, &i); err != nil || i.Swarm.ControlAvailable {
			return fmt.Sprint("it is a manager, or ", err)
		}
		return ""
	})
	leaveSwarm(n, host)
}

func rejoinAs(role string) func(*nemesis, string) {
	return func(n *nemesis, host string) {
		n.retry(host, "node rm "+host)
		token := n.retry(host, "swarm join-token -q "+role)
		n.f.Do(host, "swarm join --advertise-addr eth0 --token "+token+" "+n.f.IP(n.via(host))+":2377")
	}
}

// corruptLog flips bytes in the newest segment of a manager's Raft log while its daemon is down.
func corruptLog(n *nemesis, host string) {
	daemons.WhileDown(n.f, host, func() error {
		segments, err := filepath.Glob(filepath.Join(n.f.Disk(host), "swarm", "raft", "wal", "*.wal"))
		if err != nil || len(segments) == 0 {
			return fmt.Errorf("the log of %s: %v, %w", host, segments, err)
		}
		return corruptions[0].do(slices.Max(segments))
	})
}

// fillDisk leaves no free space on a host's disk, and also takes the space that is freed meanwhile.
func fillDisk(n *nemesis, host string) { fill(n.f, host) }

func freeDisk(n *nemesis, host string) { n.f.Inside(host, "rm "+n.f.DataRoot(host)+"/full*") }

func fill(f *fleet.Fleet, host string) {
	data := f.DataRoot(host)
	f.Inside(host, "fallocate -l $(df --output=avail -B1 "+data+" | tail -1) "+data+"/full; cat /dev/zero > "+data+"/full2 2>/dev/null; test $(df --output=avail "+data+" | tail -1) = 0")
}

// clockJumps moves a host's clock forward or back by up to about three hours. Certificates may
// become invalid for that host: they are valid from an hour before they were issued.
func clockJumps(n *nemesis, host string) {
	by := time.Minute + time.Duration(n.r.Int64N(int64(3*time.Hour)))
	if n.r.IntN(2) == 0 {
		by = -by
	}
	n.f.T.Logf("by %v", by.Round(time.Second))
	n.f.Inside(host, fmt.Sprintf("echo %d > /run/clock-ahead", int(by.Seconds())))
	n.f.Eventually("the daemon of "+host+" goes by that clock", func() string {
		var i system.Info
		if err := n.f.Call(host, "GET", "/info", nil, &i); err != nil {
			return err.Error()
		}
		at, err := time.Parse(time.RFC3339Nano, i.SystemTime)
		if off := time.Until(at); err != nil || off.Abs() < by.Abs()/2 {
			return fmt.Sprintf("it is off by %v, %v", off, err)
		}
		return ""
	})
}

func clockJumpsBack(n *nemesis, host string) { n.f.Inside(host, "rm /run/clock-ahead") }

// disksAndClocks is like smalldisk.Flags, and also gives each machine an adjustable clock. For that it
// builds skep with the extra files in testdata/clock.
func disksAndClocks(t *testing.T) []string {
	t.Helper()
	testenv.NeedRoot(t)
	dir := t.TempDir()
	here := filepath.Join(fleet.Repo(), "test/hosts/nemesis/testdata")
	replace := map[string]string{}
	for _, name := range []string{"clock.go", "clock_amd64.s"} {
		replace[filepath.Join(fleet.Repo(), "cmd", "skep", name)] = filepath.Join(here, "clock", name)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(fleet.Repo(), ".cache", "skep-clock") // relinked only when it has changed
	build := exec.Command("go", "build", "-trimpath", "-overlay", filepath.Join(dir, "overlay.json"), "-ldflags", "-s -w -checklinkname=0", "-o", program, "./cmd/skep")
	build.Dir, build.Env = fleet.Repo(), append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return smalldisk.Flags(t, program)
}

// TestFullDisk fills the only manager's disk. The manager reports the error, recovers once there is
// space, and keeps every acknowledged write.
func TestFullDisk(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, append(smalldisk.Flags(t, fleet.SkepBin()), "m1")...)
	f.Swarm([]string{"m1"}, nil)
	f.Do("m1", "service create --detach --name web --replicas 2 skep/whoami")
	f.Running("m1", "web", 2)
	checkCleanupOnFullDisk(f, "m1")
	fill(f, "m1")

	var kept []string
	create := func() error { // the newest log segment has room for a few of these
		spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: fmt.Sprint("c", len(kept))}, Data: []byte(strings.Repeat("x", 400<<10))}
		err := f.Call("m1", "POST", "/configs/create", spec, nil)
		if err == nil {
			kept = append(kept, spec.Name)
		}
		return err
	}
	f.Eventually("the manager refuses writes", func() string {
		if create() == nil {
			return fmt.Sprintf("it took %d", len(kept))
		}
		return ""
	})
	f.Eventually("it says why", func() string {
		var i system.Info
		if err := f.Call("m1", "GET", "/info", nil, &i); err != nil || !strings.Contains(i.Swarm.Error, "no space left on device") {
			return fmt.Sprintf("it says %+v, %v", i.Swarm, err)
		}
		return ""
	})

	freeDisk(&nemesis{f: f}, "m1")
	f.Eventually("it takes writes again", func() string {
		if err := create(); err != nil {
			return err.Error()
		}
		return ""
	})
	for _, name := range kept {
		f.Do("m1", "config inspect "+name)
	}
	f.Running("m1", "web", 2)
}
