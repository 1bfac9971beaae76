//go:build root

package data

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestLargeVolumesOnExt4 backs up, restores and moves volumes that take much of a disk of 1 GB without reflinks. The
// threshold is so high that the nodes remove no snapshot by themselves before the disk is filled on purpose.
func TestLargeVolumesOnExt4(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, append(serverDisks(t, "ext4"), "--daemon-arg=--size=1G", "--daemon-arg=--reclaim-threshold=99", "m1", "w1")...)
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	backups.AddShare(f, "m1")
	createIdle(f, "m1", "db", "--keep-data --backup @yearly --mount src=data,dst=/data")
	disk, volume := apiclient.List[skepapi.NodeDisk](f, "m1", "/skep/disks?details=1")[0], volumeDir(f, "m1", "data")
	write := func(name string, percent int64) {
		f.Inside("m1", fmt.Sprintf("yes %s | head -c %d >%s/%[1]s", name, disk.Size*percent/100, volume))
	}
	stillCopies := func() int64 {
		for _, n := range apiclient.List[skepapi.NodeDisk](f, "m1", "/skep/disks?details=1") {
			if n.Hostname == "m1" && n.Details != nil {
				return n.Details.StillCopies
			}
		}
		return -1
	}
	// refusedEarly wants a refusal that has compared sizes. One that comes while data is written has other words.
	refusedEarly := func(line, what, advice string) {
		t.Helper()
		r := f.Try("m1", line)
		if text := r.Out + r.Err; r.Exit != 1 || !strings.Contains(text, "not enough disk space: "+what+" needs ") || !strings.Contains(text, advice) {
			t.Fatalf("%s: exit %d\n%s", line, r.Exit, text)
		}
		t.Log(r.Out + r.Err)
	}

	// A snapshot is shown, and goes with a prune and when the disk fills.
	write("rows", 2)
	f.Do("m1", "backup run db")
	if n := stillCopies(); n < 18e6 || n > 22e6 {
		t.Errorf("the snapshot has %d bytes", n)
	}
	f.Do("m1", "builder prune -af")
	if out := f.Do("m1", "system prune -f"); !strings.Contains(out, "snapshot of volume data") || stillCopies() != 0 {
		t.Errorf("the snapshot has %d bytes after:\n%s", stillCopies(), out)
	}
	f.Do("m1", "backup run db")
	f.Inside("m1", fmt.Sprintf("fallocate -l $(($(df --output=avail -B1 %s | tail -1) - 6000000)) %[1]s/full", f.DataRoot("m1")))
	f.Eventually("the snapshot is dropped", func() string { return f.Inside("m1", "ls "+f.DataRoot("m1")+"/volumes/.still/volumes") })
	f.Inside("m1", "rm "+f.DataRoot("m1")+"/full")

	// 40 % are backed up and restored in place. They would not fit if the link or the hole counted.
	write("rows", 40)
	f.Inside("m1", "cd "+volume+"; ln rows link; truncate -s 200M hole")
	sum := f.Inside("m1", "cksum <"+volume+"/rows")
	f.Do("m1", "backup run db")
	f.Inside("m1", "echo ruined | dd conv=notrunc status=none of="+volume+"/rows")
	f.Do("m1", "backup restore db")
	if got := f.Inside("m1", "cksum <"+volume+"/link"); got != sum {
		t.Errorf("the restored file has the sum %s, want %s", got, sum)
	}
	task := f.Running("m1", "db", 1)[0].ID
	refusedEarly("backup restore db", "the restore", "--node") // the former data is still there
	if now := f.Running("m1", "db", 1)[0].ID; now != task {
		t.Errorf("the refused restore has replaced the task %s by %s", task, now)
	}
	f.Do("m1", "volume rm "+strings.TrimSpace(f.Inside("m1", "ls "+f.DataRoot("m1")+"/volumes | grep '^data.'")))

	// 60 % are only backed up while no container uses them.
	f.Inside("m1", "cd "+volume+"; rm link hole")
	write("more", 20)
	refusedEarly("backup run db", "a snapshot of data", "scaled to 0")
	f.Do("m1", "service scale db=0")
	f.Eventually("the task has ended", func() string { return f.Do("m1", "ps -q") })
	f.Do("m1", "backup run --detach db")
	restic := strings.TrimSpace(f.Inside("m1", `for i in $(seq 3000); do
		p=$(grep -ls -e '--no-sca[n]' /proc/[0-9]*/cmdline | cut -d/ -f3)
		[ "$p" ] && grep -qs 'blkio:.*/backup$\|^0::.*/backup$' /proc/$p/cgroup && grep -qs 'cpu.*/backup$\|^0::.*/backup$' /proc/$p/cgroup &&
			kill -STOP $p && echo $p && exit; sleep 0.01; done; exit 1`))
	if got := f.Inside("m1", "cat /proc/"+restic+"/oom_score_adj; grep /.still/volumes/data /proc/"+restic+"/mounts"); !strings.HasPrefix(got, "1000\n") ||
		!strings.Contains(got, " ro,nosuid,nodev") {
		t.Errorf("restic has this OOM score and mount:\n%s", got)
	}
	f.Do("m1", "service scale --detach db=1")
	f.Running("m1", "db", 1)
	f.Inside("m1", "test ! -e /proc/"+restic)
	await.Warning(f, "m1", true, "volume data was used during its backup")
	f.Do("m1", "service scale db=0")
	f.Eventually("the task has ended", func() string { return f.Do("m1", "ps -q") })
	f.Do("m1", "backup run db")
	if n := stillCopies(); n != 0 {
		t.Errorf("there is a snapshot of %d bytes", n)
	}

	// Another node takes them only if they fit.
	f.Do("w1", "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	f.Eventually("w1 is ready", func() string {
		return strings.TrimPrefix(f.Do("m1", "node inspect --format {{.Status.State}} w1"), "ready")
	})
	f.Inside("w1", "fallocate -l 400M "+f.DataRoot("w1")+"/full")
	refusedEarly("volume move data w1", "the move", "another node")
	f.Inside("w1", "rm "+f.DataRoot("w1")+"/full")
	f.Do("m1", "backup restore --as copy --node w1 db")
	if got := f.Inside("w1", "cksum <"+volumeDir(f, "w1", "copy")+"/rows"); got != sum {
		t.Errorf("the file that was read directly has the sum %s, want %s", got, sum)
	}
}
