//go:build root

package gitdeploys

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// greedyStep has three processes that want 330 MB each.
const greedyStep = `RUN for i in 1 2 3; do python -c "import time; x = b'x' * 330_000_000; time.sleep(20)" & p="$p $!"; done; for i in $p; do wait $i || exit; done
`

// leak takes 20 MB in each round of the worker, once /tmp/leak exists.
const leak = `        if __import__("os").path.exists("/tmp/leak"):
            globals().setdefault("kept", []).append(b"x" * 20_000_000)
`

// TestSmallServer takes examples/guestbook through a greedy build, a leaking worker, a backup and a restore, on a host with
// 1 GB of memory and a disk that is three quarters full.
func TestSmallServer(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	g := newGuestbook(t, append(smalldisk.Flags(t, fleet.SkepBin()), "--daemon-arg=--fs=ext4", "--daemon-arg=--size=2G")...)
	g.LimitMemory("m1", 1<<30)
	database := func() string { return g.query("SELECT pg_postmaster_start_time(), stats_reset FROM pg_stat_bgwriter") }
	next := func(step func()) {
		g.day++
		step()
		g.check()
	}
	next(g.follow)
	before := database()

	next(func() {
		g.edit("Dockerfile", "USER nobody", greedyStep+"USER nobody")
		if _, lost := g.push("Build greedily", cluster.Failed, "out of memory", 1); len(lost) > 0 {
			t.Errorf("the build has cost requests: %q", lost)
		}
		g.edit("Dockerfile", greedyStep, "")
		await.Warning(g.Fleet, "m1", false, "the kernel has killed")
	})

	next(func() { // with a stage that leaves 500 MB of build cache
		g.edit("worker.py", "        time.sleep(1)", leak+"        time.sleep(0.5)")
		g.edit("Dockerfile", "FROM python:3.13-slim\n", "FROM python:3.13-slim AS assets\nRUN head -c 500000000 /dev/zero >/modules && touch /asset\n"+
			"FROM python:3.13-slim\nCOPY --from=assets /asset /\n")
		g.pushGood("Add assets and a leak", 1)
		g.do("exec guestbook_worker sh -c", ": >/tmp/leak")
		await.Warning(g.Fleet, "m1", true, "the kernel has killed 1 of the processes of service guestbook_worker", "the host or the stack's seal")
		g.Running("m1", "guestbook_worker", 1)
	})
	if now := database(); now != before {
		t.Errorf("the database has restarted: %s, then %s", before, now)
	}

	next(func() {
		g.query("CREATE TABLE uploads AS SELECT i, repeat('x', 1000) FROM generate_series(1, 180000) i")
		disk := func() skepapi.NodeDisk {
			return apiclient.List[skepapi.NodeDisk](g.Fleet, "m1", "/skep/disks?details=1")[0]
		}
		d := disk()
		g.Inside("m1", fmt.Sprintf("fallocate -l %d %s/other", max(d.Free-d.Size/4, 1), g.DataRoot("m1")))
		if d = disk(); d.Details.Reclaimable < 500e6 || d.Details.Volumes < d.Free-d.Size/20 {
			t.Fatalf("the backup would not need the build cache's room: %+v, %+v", d, d.Details)
		}
		g.do("backup run guestbook_db")
		g.query("DROP TABLE uploads")
		g.do("backup restore guestbook_db")
		if n := strings.TrimSpace(g.query("SELECT count(*) FROM uploads")); n != "180000" {
			t.Errorf("%s rows are restored", n)
		}
		g.Eventually("the site is back", func() string { return fleet.ErrorText(g.read(g.heading)) })
	})
	g.Prints("m1", "status", "guestbook_worker runs out of memory")
}
