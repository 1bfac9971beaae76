//go:build root

package data

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// counter appends numbers to a file in its volume, syncs it, and then notes them in a file of the test. It takes a second
// to stop, or as long as holdStop says, and keeps touching a large file, so that each step lasts long enough to be hit.
const counter = `cd /data; [ -e sum ] || { head -c 60000000 /dev/urandom >large; md5sum large >sum; sync large sum .; }
trap 'sleep 1; while [ -e /test/hold ]; do sleep 0.1; done; exit' TERM
n=$(tail -n 1 numbers)
while :; do n=$(($n + 1)); echo $n >>numbers; sync numbers .; echo $n >>/test/acknowledged; touch large; sleep 0.05; done`

// powerCuts is a swarm with the service counter on one of two workers.
type powerCuts struct {
	*fleet.Fleet
	acknowledged, share string
}

var powerManagers = []string{"m1", "m2", "m3"}

// TestPowerCutsLoseNoData cuts the power in the steps of moves, restores and backups. Afterwards the service runs on one
// whole copy. It takes each step with each node.
func TestPowerCutsLoseNoData(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	f := fleet.New(t, append(serverDisks(t, "ext4"), "m1", "m2", "m3", "w1", "w2")...)
	f.Swarm(powerManagers, []string{"w1", "w2"})
	f.Load("busybox", "w1", "w2")
	dir, err := os.MkdirTemp("/dev/shm", "skep-test-") // a directory on a disk would tie the service to its node
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	p := powerCuts{f, filepath.Join(dir, "acknowledged"), backups.AddShare(f, "m1")}
	f.Do("m1", "service create --detach --no-resolve-image --name counter --keep-data --backup @yearly --constraint node.role==worker "+
		"--restart-delay 100ms --mount src=data,dst=/data --mount type=bind,src="+dir+",dst=/test busybox sh -c", counter)
	p.verify()
	f.Do("m1", "backup run")
	run := func(name string, test func(powerCuts)) {
		if !t.Failed() {
			t.Run(name, func(t *testing.T) { test(powerCuts{f.In(t), p.acknowledged, p.share}) })
		}
	}
	for _, kind := range []string{"move", "restore"} {
		for _, phase := range []cluster.TransferPhase{cluster.TransferCopying, cluster.TransferStopping, cluster.TransferInstalling, cluster.TransferStarting} {
			for _, victim := range []string{"source", "destination", "leader"} {
				run(fmt.Sprint(kind, "/", phase, "/", victim), func(p powerCuts) { p.cutTransfer(kind, phase, victim) })
			}
		}
	}
	for _, step := range []string{"copying", "freezing", "storing"} {
		for _, victim := range []string{"node", "daemon", "leader"} {
			run("backup/"+step+"/"+victim, func(p powerCuts) { p.cutBackup(step, victim) })
		}
	}
	f.Do("m1", "backup check")
}

// roles returns the leader, another manager, the node with the task and the other worker.
func (p powerCuts) roles() (leader, follower, from, to string) {
	p.Eventually("all nodes are ready", func() string {
		states := ""
		for _, n := range p.Nodes("m1") {
			if states += " " + fleet.Title(n.Status.State); n.ManagerStatus != nil {
				states += "/" + fleet.Title(n.ManagerStatus.Reachability)
			}
		}
		if leader = p.Leader("m1"); strings.Count(states, "Ready") != 5 || strings.Contains(states, "Unreachable") || leader == "" {
			return "states:" + states
		}
		return ""
	})
	from = p.Running(leader, "counter", 1)[0].Node
	return leader, other(leader, "m1", "m2"), from, other(from, "w1", "w2")
}

// holdStop keeps the task from stopping until release is called, or its grace period ends.
func (p powerCuts) holdStop() (release func()) {
	hold := filepath.Join(filepath.Dir(p.acknowledged), "hold")
	fleet.WriteFile(p.T, hold, "")
	return func() { os.Remove(hold) }
}

func (p powerCuts) cutTransfer(kind string, phase cluster.TransferPhase, victim string) {
	leader, follower, from, to := p.roles()
	earlier, before := lastTransfer(p.Fleet, leader).ID, p.lastAcknowledged()
	release := func() {}
	if phase == cluster.TransferStopping || phase == cluster.TransferInstalling {
		release = p.holdStop()
	}
	if kind == "move" {
		p.Do(follower, "volume move --detach data "+to)
	} else {
		p.Do(follower, "backup run counter")
		p.Do(follower, "backup restore --detach --node "+to+" counter")
	}
	reach := func(phase cluster.TransferPhase) {
		interval := 2 * time.Millisecond
		if phase == cluster.TransferStopping || phase == cluster.TransferInstalling { // these last until the test ends them
			interval = 25 * time.Millisecond
		}
		catch(p.Fleet, "the phase "+string(phase), interval, func() bool {
			t := lastTransfer(p.Fleet, leader)
			if t.ID != earlier && (t.Phase == cluster.TransferFailed || t.Phase == cluster.TransferDone) {
				p.T.Fatalf("the transfer has ended early: %+v", t)
			}
			return t.ID != earlier && t.Phase == phase
		})
	}
	volumes := filepath.Join(p.DataRoot(to), "volumes")
	if phase == cluster.TransferInstalling { // it lasts a moment, unless its rename fails
		reach(cluster.TransferStopping)
		p.Inside(to, "chattr +i "+volumes)
		release()
	}
	reach(phase)
	host := map[string]string{"source": from, "destination": to, "leader": leader}[victim]
	smalldisk.CutPower(p.Fleet, host)
	release()
	p.Eventually("the loss is noticed", func() string {
		var n struct{ Status struct{ State string } }
		if err := p.Call(follower, "GET", "/nodes/"+host, nil, &n); err != nil || n.Status.State != "down" {
			return "state: " + n.Status.State + fleet.ErrorText(err)
		}
		return ""
	})
	p.Skep("machine", "start", host)
	p.Inside(to, "chattr -i "+volumes)
	var end skepapi.TransferStatus
	p.Eventually("the transfer ends", func() string {
		if end = lastTransfer(p.Fleet, follower); end.Phase != cluster.TransferDone && end.Phase != cluster.TransferFailed {
			return fmt.Sprintf("%+v", end)
		}
		return ""
	})
	p.T.Log(end.Phase, end.Err)
	if end.Phase == cluster.TransferFailed {
		if to = from; victim == "leader" || end.Err == "" {
			p.T.Errorf("it has failed: %q", end.Err)
		}
	}
	await.TaskOn(p.Fleet, follower, "counter", to)
	if kind == "restore" && end.Phase == cluster.TransferDone { // the numbers go back to those of the backup, once
		p.forgetRestored(before)
	}
	p.verify()
}

// forgetRestored removes the acknowledged numbers that a restore has undone. It must not have gone behind least.
func (p powerCuts) forgetRestored(least int) {
	p.Eventually("the numbers go back", func() string {
		numbers := p.numbers(p.acknowledged)
		for i := 1; i < len(numbers); i++ {
			if numbers[i] <= numbers[i-1] {
				if numbers[i] <= least {
					p.T.Fatalf("the backup has lost the acknowledged number %d", least)
				}
				fleet.WriteFile(p.T, p.acknowledged, "")
				return ""
			}
		}
		return "they have not"
	})
}

func (p powerCuts) cutBackup(step, victim string) {
	leader, follower, node, _ := p.roles()
	freezer := p.freezerOf(node)
	frozen := func() bool {
		state, _ := os.ReadFile(freezer)
		return strings.HasPrefix(string(state), "FROZEN") || string(state) == "1\n"
	}
	p.Do(follower, "backup run") // so that nothing else runs or waits
	if step == "copying" {
		p.Inside(node, "rm -r /run/skep/data/still") // the copy begins anew
	}
	p.Do(follower, "backup run --detach counter")
	catch(p.Fleet, "the step "+step, 2*time.Millisecond, func() bool {
		if step == "freezing" {
			return frozen()
		}
		locks, _ := filepath.Glob(filepath.Join(p.share, "services", "counter", "locks", "*"))
		copying, _ := filepath.Glob(filepath.Join(p.Disk(node), "volumes", ".still", "*.new*"))
		return map[string]bool{"copying": len(copying) > 0, "storing": len(locks) > 0}[step]
	})
	switch host := map[string]string{"node": node, "leader": leader}[victim]; victim {
	case "daemon": // the next one cannot start yet, so it is not what thaws the task
		daemons.WhileDown(p.Fleet, node, func() error {
			eventually(p.Fleet, "the task thaws", func() bool { return !frozen() })
			return nil
		})
	default:
		smalldisk.CutPower(p.Fleet, host)
		p.Skep("machine", "start", host)
	}
	p.Eventually("the run ends", func() string {
		all := apiclient.List[cluster.Backup](p.Fleet, follower, "/skep/backups")
		if i := slices.IndexFunc(all, func(b cluster.Backup) bool { return !b.Over() }); i >= 0 || all == nil {
			return fmt.Sprintf("%+v", all)
		}
		return ""
	})
	p.roles()
	p.verify()
	p.Do(follower, "backup run counter")
	p.Do(follower, "backup prune") // needs the repository for itself
}

// freezerOf returns the file with the state of the task's freezer.
func (p powerCuts) freezerOf(node string) string {
	group := filepath.Join(p.Bridge(), node, "containers", p.Do(node, "ps -q --no-trunc"))
	if _, err := os.Stat("/sys/fs/cgroup/freezer"); err != nil {
		return filepath.Join("/sys/fs/cgroup", group, "cgroup.freeze")
	}
	return filepath.Join("/sys/fs/cgroup/freezer", group, "freezer.state")
}

func (p powerCuts) numbers(path string) (all []int) {
	text, _ := os.ReadFile(path) // there may be none yet
	for _, word := range strings.Fields(string(text)) {
		n, _ := strconv.Atoi(word)
		all = append(all, n)
	}
	return all
}

func (p powerCuts) lastAcknowledged() int { return slices.Max(append(p.numbers(p.acknowledged), 0)) }

// verify checks that the task writes, that its copy is whole and the only one, and that nothing is left over.
func (p powerCuts) verify() {
	p.T.Helper()
	_, _, node, spare := p.roles()
	last := p.lastAcknowledged()
	eventually(p.Fleet, "the task writes", func() bool { return p.lastAcknowledged() > last })
	acknowledged := p.numbers(p.acknowledged)
	numbers := p.numbers(filepath.Join(p.Disk(node), "volumes", "data", "_data", "numbers"))
	for i, n := range numbers {
		if n != i+1 {
			p.T.Fatalf("line %d of the volume's file is %d", i+1, n)
		}
	}
	for i, n := range acknowledged {
		if n > len(numbers) || i > 0 && n <= acknowledged[i-1] {
			p.T.Fatalf("the acknowledged number %d was lost: %v, and the volume has %d", n, acknowledged[max(0, i-3):i+1], len(numbers))
		}
	}
	p.Inside(node, "cd "+volumeDir(p.Fleet, node, "data")+" && md5sum -c sum")
	p.Eventually("nothing is left over", func() string {
		left, _ := filepath.Glob(filepath.Join(p.Disk(spare), "volumes", "data"))
		for _, m := range []string{node, spare} {
			files, _ := filepath.Glob(filepath.Join(p.Disk(m), "volumes", ".transfers", "*"))
			left = append(left, files...)
		}
		return strings.Join(left, " ")
	})
}
