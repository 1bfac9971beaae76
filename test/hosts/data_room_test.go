package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

// TestLargeVolumesOnExt4 backs up, restores and moves volumes that take much of a disk of 1 GB without reflinks. The
// threshold is so high that the nodes remove no still copy by themselves before the disk is filled on purpose.
func TestLargeVolumesOnExt4(t *testing.T) {
	t.Parallel()
	f := newFleet(t, append(serverDisks(t, "ext4"), "--daemon-arg=--size=1G", "--daemon-arg=--reclaim-threshold=99", "m1", "w1")...)
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	f.addShare("m1")
	f.createIdle("m1", "db", "--keep-data --backup @yearly --mount src=data,dst=/data")
	disk, volume := getList[cluster.NodeDisk](f, "m1", "/skep/disks?details=1")[0], f.volumeDir("m1", "data")
	write := func(name string, percent int64) {
		f.inside("m1", fmt.Sprintf("yes %s | head -c %d >%s/%[1]s", name, disk.Size*percent/100, volume))
	}
	stillCopies := func() int64 {
		for _, n := range getList[cluster.NodeDisk](f, "m1", "/skep/disks?details=1") {
			if n.Hostname == "m1" && n.Details != nil {
				return n.Details.StillCopies
			}
		}
		return -1
	}
	// refusedEarly wants a refusal that has compared sizes. One that comes while data is written has other words.
	refusedEarly := func(line, what, advice string) {
		t.Helper()
		r := f.try("m1", line)
		if text := r.out + r.err; r.exit != 1 || !strings.Contains(text, "not enough disk space: "+what+" needs ") || !strings.Contains(text, advice) {
			t.Fatalf("%s: exit %d\n%s", line, r.exit, text)
		}
		t.Log(r.out + r.err)
	}

	// A still copy is shown, and goes with a prune and when the disk fills.
	write("rows", 2)
	f.do("m1", "backup run db")
	if n := stillCopies(); n < 18e6 || n > 22e6 {
		t.Errorf("the still copy has %d bytes", n)
	}
	f.do("m1", "builder prune -f --filter until=1h")
	if out := f.do("m1", "system prune -f"); !strings.Contains(out, "still copy of volume data") || stillCopies() != 0 {
		t.Errorf("the still copy has %d bytes after:\n%s", stillCopies(), out)
	}
	f.do("m1", "backup run db")
	f.inside("m1", fmt.Sprintf("fallocate -l $(($(df --output=avail -B1 %s | tail -1) - 6000000)) %[1]s/full", f.data("m1")))
	f.eventually("the still copy is dropped", func() string { return f.inside("m1", "ls "+f.data("m1")+"/volumes/.still/volumes") })
	f.inside("m1", "rm "+f.data("m1")+"/full")

	// 40 % are backed up and restored in place. They would not fit if the link or the hole counted.
	write("rows", 40)
	f.inside("m1", "cd "+volume+"; ln rows link; truncate -s 200M hole")
	sum := f.inside("m1", "cksum <"+volume+"/rows")
	f.do("m1", "backup run db")
	f.inside("m1", "echo ruined | dd conv=notrunc status=none of="+volume+"/rows")
	f.do("m1", "backup restore db")
	if got := f.inside("m1", "cksum <"+volume+"/link"); got != sum {
		t.Errorf("the restored file has the sum %s, want %s", got, sum)
	}
	task := f.running("m1", "db", 1)[0].id
	refusedEarly("backup restore db", "the restore", "--node") // the former data is still there
	if now := f.running("m1", "db", 1)[0].id; now != task {
		t.Errorf("the refused restore has replaced the task %s by %s", task, now)
	}
	f.do("m1", "volume rm "+strings.TrimSpace(f.inside("m1", "ls "+f.data("m1")+"/volumes | grep '^data.'")))

	// 60 % are only backed up while no container uses them.
	f.inside("m1", "cd "+volume+"; rm link hole")
	write("more", 20)
	refusedEarly("backup run db", "a still copy of data", "scaled to 0")
	f.do("m1", "service scale db=0")
	f.eventually("the task has ended", func() string { return f.do("m1", "ps -q") })
	f.do("m1", "backup run --detach db")
	restic := strings.TrimSpace(f.inside("m1", `for i in $(seq 3000); do
		p=$(grep -ls -e '--no-sca[n]' /proc/[0-9]*/cmdline | cut -d/ -f3)
		[ "$p" ] && grep -qs 'blkio:.*/backup$\|^0::.*/backup$' /proc/$p/cgroup && grep -qs 'cpu.*/backup$\|^0::.*/backup$' /proc/$p/cgroup &&
			kill -STOP $p && echo $p && exit; sleep 0.01; done; exit 1`))
	if got := f.inside("m1", "cat /proc/"+restic+"/oom_score_adj; grep /.still/volumes/data /proc/"+restic+"/mounts"); !strings.HasPrefix(got, "1000\n") ||
		!strings.Contains(got, " ro,nosuid,nodev") {
		t.Errorf("restic has this OOM score and mount:\n%s", got)
	}
	f.do("m1", "service scale --detach db=1")
	f.running("m1", "db", 1)
	f.inside("m1", "test ! -e /proc/"+restic)
	f.warns("m1", true, "volume data was used during its backup")
	f.do("m1", "service scale db=0")
	f.eventually("the task has ended", func() string { return f.do("m1", "ps -q") })
	f.do("m1", "backup run db")
	if n := stillCopies(); n != 0 {
		t.Errorf("there is a still copy of %d bytes", n)
	}

	// Another node takes them only if they fit.
	f.do("w1", "swarm join --advertise-addr eth0 --token "+f.do("m1", "swarm join-token -q worker")+" "+f.ip("m1")+":2377")
	f.eventually("w1 is ready", func() string {
		return strings.TrimPrefix(f.do("m1", "node inspect --format {{.Status.State}} w1"), "ready")
	})
	f.inside("w1", "fallocate -l 400M "+f.data("w1")+"/full")
	refusedEarly("volume move data w1", "the move", "another node")
	f.inside("w1", "rm "+f.data("w1")+"/full")
	f.do("m1", "backup restore --as copy --node w1 db")
	if got := f.inside("w1", "cksum <"+f.volumeDir("w1", "copy")+"/rows"); got != sum {
		t.Errorf("the file that was read directly has the sum %s, want %s", got, sum)
	}
}
