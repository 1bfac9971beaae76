//go:build root

package data

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/ledger"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestBadBackupTargets has an SFTP target that is wrong, slow, full and damaged. The service must not notice.
func TestBadBackupTargets(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "nas")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	server, key := backups.StartSFTP(f, "nas")
	f.Inside("nas", "mkdir /run/store; mount -t tmpfs -o size=24m tmpfs /run/store")
	store, add := fmt.Sprintf("/proc/%d/root/run/store", f.PID("nas")), "backup target add --ssh-key "+key+" nas "+server+"/run/store"

	createIdle(f, "m1", "db", "--backup @yearly --mount src=data,dst=/data")
	first := f.Running("m1", "db", 1)[0].ID
	await.Warning(f, "m1", true, "service db: the swarm has no target for backups")
	f.Inside("m1", "ssh-keygen -q -t ed25519 -N '' -f "+key+"-other")
	otherKey, _ := os.ReadFile(key + "-other.pub")
	f.Refused(1, "Permission denied", "m1", strings.Replace(add, key, key+"-other", 1)+backups.PassphraseFlag(f))
	f.Refused(1, "the server has another key", "m1", add+backups.PassphraseFlag(f)+" --host-key", string(otherKey))
	f.Refused(1, "Connection refused", "m1", strings.Replace(add, ":2222", ":2223", 1)+backups.PassphraseFlag(f))
	f.Do("m1", add+backups.PassphraseFlag(f))
	f.Refused(1, "has backups with another passphrase", "m1", strings.Replace(add, " add ", " update ", 1)+" --passphrase-file "+backups.SecretFile(f, "not the right passphrase"))
	f.Do("m1", "exec db.1 sh -c", "head -c 4000000 /dev/urandom >/data/good")
	f.Do("m1", "backup run")

	// Slow: the task is not frozen while the leader waits for the mark of the target's owner.
	sshd := strings.TrimSpace(f.Inside("nas", "cat /run/sshd.pid"))
	f.Inside("nas", "kill -STOP "+sshd)
	for range 4 {
		f.Do("m1", "backup run --detach db")
	}
	f.Eventually("restic waits for the target", func() string {
		return f.Inside("m1", "grep -qs -e '--no-loc[k]' /proc/[0-9]*/cmdline || echo not yet")
	})
	f.Do("m1", "exec db.1 true")
	f.Inside("nas", "kill -CONT "+sshd)
	f.Do("m1", "backup run")
	if n := len(backups.Of(f, "m1", "db")); n > 4 {
		t.Errorf("requests that waited together have made %d backups", n)
	}

	// A power cut can leave the files of restic's cache empty.
	for _, line := range []string{"backup run", "backup restore --as early db", "backup prune"} {
		f.Inside("m1", "find "+f.DataRoot("m1")+"/backup/cache -type f -exec truncate -s 0 {} +")
		f.Do("m1", line)
	}

	// Full: earlier backups can still be restored.
	f.Do("m1", "exec db.1 sh -c", "head -c 40000000 /dev/urandom >/data/large")
	f.Refused(1, "no space left on device", "m1", "backup run db")
	await.Warning(f, "m1", true, "service db: its backup of", "no space left on device")
	f.Do("m1", "backup restore --as copy db")
	f.Do("m1", "run --rm -v copy:/copy -v data:/data busybox cmp /copy/good /data/good")
	f.Do("m1", "exec db.1 rm /data/large")
	f.Do("m1", "backup run")
	await.Warning(f, "m1", false, "service db")

	// Damaged: nothing is replaced.
	f.Do("m1", "backup check")
	packs, _ := filepath.Glob(filepath.Join(store, "services", "db", "data", "*", "*"))
	for _, pack := range packs {
		if content, err := os.ReadFile(pack); err == nil && len(content) > 1<<20 {
			content[1000]++
			fleet.WriteFile(t, pack, string(content))
		}
	}
	f.Refused(1, "check of nas/services/db: the repository is damaged", "m1", "backup check")
	f.Refused(1, "the repository is damaged", "m1", "backup check --quick")
	await.Warning(f, "m1", true, "service db: the check of its backups has failed")
	f.Refused(1, "The data is as it was", "m1", "backup restore db")
	f.Do("m1", "run --rm -v copy:/copy -v data:/data busybox cmp /copy/good /data/good")
	if now := f.Running("m1", "db", 1)[0].ID; now != first {
		t.Errorf("the task %s was replaced by %s", first, now)
	}
}

// TestBackupMethods covers schedules, dumps, stops, the limit of a freeze and retention, with cgroup v2.
func TestBackupMethods(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--cgroup-version=2", "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	share := backups.AddShare(f, "m1")
	f.Do("m1", "backup target update --min-keep none share")
	for _, part := range []struct {
		name string
		run  func(*fleet.Fleet)
	}{
		{"dump", dumps}, {"stop", stopsForBackups}, {"freeze", limitsFreezes}, {"good", func(f *fleet.Fleet) { keepsGoodBackups(f, share) }},
		{"target again", func(f *fleet.Fleet) { listsBackupsAgain(f, share) }},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(f.In(t)) })
	}
}

func dumps(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name dumped --backup-keep last=1 --backup",
		append([]string{"@every 2s", "--backup-command", "sh -c 'sleep 2; echo rows'"}, strings.Fields(volumeHolder)...)...)
	f.Running("m1", "dumped", 1)
	f.Prints("m1", "backup ls dumped", "(dump)")
	f.Do("m1", "service update --detach --backup @yearly dumped")
	f.Do("m1", "backup run dumped")
	f.Do("m1", "backup run dumped")
	f.Do("m1", "service update --detach dumped --backup-command", "sh -c 'echo half; echo broken >&2; exit 7'")
	f.Refused(1, "the dump command has exited with 7: broken", "m1", "backup run dumped")
	f.Do("m1", "backup prune") // it would list a snapshot of the failed run
	left := backups.Of(f, "m1", "dumped")
	if len(left) != 1 {
		f.T.Fatalf("retention has left %+v", left)
	}
	if got := f.Do("m1", "backup dump "+left[0].ID); got != "rows" {
		f.T.Errorf("the dump has %q", got)
	}
	f.Do("m1", "service update --detach dumped --backup-command", "sh -c 'no_such_dump | gzip'")
	f.Refused(1, "exited with 127", "m1", "backup run dumped")
	f.Do("m1", "service update --detach dumped --backup-command", "sh -c 'true | gzip'")
	f.Refused(1, "the backup has 0B, but had 5B", "m1", "backup run dumped")

	f.Do("m1", "service update --detach dumped --backup-command", "sh -c 'sleep 9999 | cat'")
	f.Do("m1", "backup run --detach dumped")
	dumping := func() bool { return strings.Contains(f.Do("m1", "exec dumped.1 ps"), "sleep 9999") }
	eventually(f, "the dump command runs", dumping)
	eventually(f, "the shell and its two children would be killed first", func() bool {
		return strings.Count(f.Try("m1", "exec dumped.1 sh -c", "cat /proc/[0-9]*/oom_score_adj").Out, "1000") == 3
	})
	f.Do("m1", "backup cancel dumped")
	eventually(f, "the dump command and its children end", func() bool { return !dumping() })
	f.Do("m1", "service rm dumped")
}

// keepsGoodBackups renames a service, empties its volume, deletes its snapshots and switches its backups off.
func keepsGoodBackups(f *fleet.Fleet, share string) {
	flags := "--label com.docker.stack.namespace=app --backup @yearly --backup-keep last=1 --mount src=app_data,dst=/data " +
		"--mount type=bind,src=/tmp,dst=/uploads"
	createIdle(f, "m1", "app_old", flags)
	f.Do("m1", "exec app_old.1 sh -c", "seq 10000 | tee /data/rows >/data/rows-wal") // the log of SQLite does not count
	if r := f.Try("m1", "backup run app_old"); !strings.Contains(r.Err, "not covered: the bind mount /tmp") {
		f.T.Errorf("the backup says %+v", r)
	}
	f.Do("m1", "service rm app_old")
	createIdle(f, "m1", "app_db", flags)
	f.Do("m1", "exec app_db.1 rm /data/rows")
	f.Refused(1, "volume app_data has 0B, but had 48.9kB", "m1", "backup run app_db")
	await.Warning(f, "m1", true, "service app_db", "looks incomplete", "'skep backup accept app_db'")
	f.Do("m1", "backup prune")
	f.Do("m1", "backup restore app_db")
	f.Do("m1", "exec app_db.1 grep -q 10000 /data/rows")
	await.Warning(f, "m1", false, "service app_db")

	snapshots, _ := filepath.Glob(filepath.Join(share, "stacks", "app", "snapshots", "*"))
	for _, path := range snapshots {
		if err := os.Remove(path); err != nil {
			f.T.Fatal(err)
		}
	}
	f.Refused(1, "have disappeared", "m1", "backup prune")
	await.Warning(f, "m1", true, "service app_db", "have disappeared from the target share")
	f.Do("m1", "backup accept app_db")
	await.Warning(f, "m1", false, "service app_db")

	f.Do("m1", "backup run app_db")
	f.Do("m1", "service update --detach --label-add skep.backup=false --label-rm skep.backup.keep app_db")
	await.Warning(f, "m1", true, "service app_db: its backups were switched off")
}

func stopsForBackups(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --no-resolve-image --name stopped --backup @yearly --backup-method stop --mount src=flushed,dst=/data busybox sh -c",
		"trap 'echo flushed >/data/state; exit' TERM; echo open >/data/state; sleep 1000000 & wait")
	f.Running("m1", "stopped", 1)
	f.Do("m1", "backup run stopped")
	f.Running("m1", "stopped", 1)
	f.Do("m1", "backup restore --as after-stop stopped")
	if got := f.Do("m1", "run --rm -v after-stop:/data busybox cat /data/state"); got != "flushed" {
		f.T.Errorf("the backup has %q", got)
	}
	f.Do("m1", "service rm stopped")
}

// limitsFreezes changes so many files that no copy of them fits into the limit.
func limitsFreezes(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --no-resolve-image --init --name busy --backup @yearly --backup-freeze-timeout 100ms --mount src=busy,dst=/data busybox sh -c",
		"for i in 1 2 3 4 5 6 7 8; do seq 2000 | (cd /data; mkdir $i; cd $i; xargs touch); done; touch /data/ready; "+
			"while :; do find /data -exec touch -c {} +; sleep 0.3; done")
	f.Running("m1", "busy", 1)
	f.Do("m1", "exec busy.1 sh -c", "until [ -e /data/ready ]; do sleep 0.1; done")
	f.Refused(1, "could not be copied within a freeze of 100ms", "m1", "backup run busy")
	f.Do("m1", "exec busy.1 true")
	f.Do("m1", "service rm busy")
}

// listsBackupsAgain removes the target and adds it again. After a check, the backup of app_db can be restored.
func listsBackupsAgain(f *fleet.Fleet, share string) {
	f.Do("m1", "service update --detach --backup @yearly app_db")
	f.Do("m1", "backup target rm share")
	eventually(f, "its backups are forgotten", func() bool { return len(backups.Of(f, "m1", "app_db")) == 0 })
	f.Do("m1", "backup target add"+backups.PassphraseFlag(f)+" again "+share)
	f.Do("m1", "backup check --quick")
	f.Do("m1", "exec app_db.1 rm /data/rows")
	f.Do("m1", "backup restore app_db")
	f.Do("m1", "exec app_db.1 grep -q 10000 /data/rows")
}

// followsADrain drains a node while one backup runs there and another waits.
func followsADrain(f *fleet.Fleet) {
	f.Do("m1", "node update --availability pause w2")
	createIdle(f, "m1", "drained", "--keep-data --backup @yearly --mount src=drained,dst=/data")
	f.Do("m1", "node update --availability active w2")
	f.Do("m1", "exec drained.1 sh -c", "echo rows >/data/file")
	f.Do("m1", "backup run --detach drained") // it creates the repository first, which takes seconds
	f.Do("m1", "node update --availability drain w1")
	f.Do("m1", "backup run drained")
	if list := f.Do("m1", "backup ls drained"); strings.Contains(list, "failed") {
		f.T.Errorf("the backups are:\n%s", list)
	}
}

// checksDumpsLikeExec has a volume that only its worker knows to be a path of the host.
func checksDumpsLikeExec(f *fleet.Fleet) {
	cafe := tenant.Of(f, "m1", "cafe")
	f.Do("m1", "access socket --role operate --stack cafe "+cafe.Socket)
	const stack = " --label com.docker.stack.namespace=cafe "
	f.Inside("w1", "mkdir /run/hostonly")
	f.Do("w1", "volume create -o type=none -o o=bind -o device=/run/hostonly"+stack+"cafe_host")
	f.Do("m1", "node update --availability pause w2")
	createIdle(f, "m1", "cafe_tool", stack+"--mount src=cafe_host,dst=/host")
	f.Do("m1", "node update --availability active w2")
	cafe.Do("service update --detach --backup @yearly cafe_tool --backup-command", "touch /host/by-cafe")
	cafe.Denied("needs the role admin", "backup run cafe_tool")
	f.Inside("w1", "test ! -e /run/hostonly/by-cafe")
	f.Do("m1", "service rm cafe_tool")
}

// TestLoseEveryServer deletes three hosts with the reference application, and brings it back from S3. Its images are in
// no registry.
func TestLoseEveryServer(t *testing.T) {
	fleet.ParallelLong(t)
	hosts := []string{"m1", "w1", "w2"}
	f := fleet.New(t, append([]string{"store"}, hosts...)...)
	s3 := startS3(f, "store")
	f.Swarm(hosts[:1], hosts[1:])
	l := ledger.New(f, "m1", "w2", hosts)
	l.Deploy(f)
	f.Do("m1", "node update --label-add disk=fast w2")
	f.Do("m1", "service update --detach --keep-data --backup @yearly --constraint-add node.labels.disk==fast ledger_db")
	f.Do("m1", "service create --detach --no-resolve-image --name unsaved --backup false --mount src=unsaved,dst=/data skep/whoami")
	addS3(f, "m1", s3)
	f.Refused(1, "signature", "m1", "backup target add"+backups.PassphraseFlag(f)+
		" --access-key the-access-key --secret-key-file "+backups.SecretFile(f, "wrong")+" wrong "+s3.url)
	l.WaitServing(f, hosts...)
	end := l.Write(f, hosts...)
	eventually(f, "rows are written", func() bool { return len(l.Rows()) >= 20 })
	before := l.Rows()
	ctx, cancel := context.WithTimeout(t.Context(), fleet.CmdTimeout)
	defer cancel()
	var said strings.Builder
	wait := f.Start(ctx, []string{"DOCKER_HOST=unix://" + f.Socket("m1")}, []string{fleet.SkepBin(), "backup", "run"}, &said, &said)
	eventually(f, "the backup of the database ends", func() bool {
		all := apiclient.List[cluster.Backup](f, "m1", "/skep/backups")
		return slices.ContainsFunc(all, func(b cluster.Backup) bool { return b.Service == "ledger_db" && b.Over() })
	})
	end() // the images and the state follow, which no row changes
	if exit := wait(); exit != 0 {
		t.Fatalf("backup run: exit %d\n%s", exit, &said)
	}
	l.ExpectOnly(before)
	root := f.Do("m1", "swarm ca")

	f.Skep("machine", append([]string{"rm", "-f"}, hosts...)...)
	f.Skep("machine", append([]string{"create"}, hosts...)...)
	restore := "swarm restore --advertise-addr eth0" + s3.flags + backups.PassphraseFlag(f) + " --target " + s3.url
	plan := f.Try("m1", restore)
	for _, words := range []string{"Stacks:    ledger", "m1 (manager), w1, w2", "php", "ledger_rows of ledger_db", "No backup: unsaved", "use --yes"} {
		if !strings.Contains(plan.Out+plan.Err, words) {
			t.Errorf("the plan lacks %q:\n%s%s", words, plan.Out, plan.Err)
		}
	}

	// The first run is interrupted while it waits for the other hosts, and so is its host.
	f.Exec([]string{"DOCKER_HOST=unix://" + f.Socket("m1")}, "sh", "-c",
		fleet.SkepBin()+" "+restore+" --yes >$0 2>&1 & until grep -q '1 of 3' $0; do kill -0 $! || exit; sleep 0.1; done; kill $!",
		filepath.Join(t.TempDir(), "output"))
	daemons.Restart(f, "m1", "KILL")
	await.Warning(f, "m1", true, "the swarm is being restored")
	if tasks := f.Do("m1", "ps -q"); tasks != "" {
		t.Errorf("containers run before their data is back: %s", tasks)
	}
	for _, m := range hosts[1:] {
		f.Do(m, "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	}
	f.Do("m1", "swarm restore --resume")
	await.TaskOn(f, "m1", "ledger_db", "w2")
	l.WaitServing(f, hosts...)
	l.CheckRows(f)
	waitsWith(f, "m1", "unsaved", "has left the swarm", "volume move --empty unsaved")
	if got := f.Do("m1", "swarm ca"); got != root {
		t.Errorf("the root CA has changed:\n%s", got)
	}
	f.Do("m1", "backup run ledger_db")
}
