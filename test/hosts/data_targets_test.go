package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

// backupsOf returns the complete backups of a service, the oldest first.
func (f *fleet) backupsOf(manager, service string) []cluster.Backup {
	return slices.DeleteFunc(getList[cluster.Backup](f, manager, "/skep/backups"), func(b cluster.Backup) bool {
		return b.Service != service || b.State != cluster.BackupDone
	})
}

// TestBadBackupTargets has an SFTP target that is wrong, slow, full and damaged. The service must not notice.
func TestBadBackupTargets(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "nas")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	server, key := f.startSFTP("nas")
	f.inside("nas", "mkdir /run/store; mount -t tmpfs -o size=24m tmpfs /run/store")
	store, add := fmt.Sprintf("/proc/%d/root/run/store", f.pid("nas")), "backup target add --ssh-key "+key+" nas "+server+"/run/store"

	f.createIdle("m1", "db", "--backup @yearly --mount src=data,dst=/data")
	first := f.running("m1", "db", 1)[0].id
	f.warns("m1", true, "service db: it is not backed up: the swarm has no target")
	f.inside("m1", "ssh-keygen -q -t ed25519 -N '' -f "+key+"-other")
	otherKey, _ := os.ReadFile(key + "-other.pub")
	f.refused(1, "Permission denied", "m1", strings.Replace(add, key, key+"-other", 1)+f.passphraseFlag())
	f.refused(1, "the server has another key", "m1", add+f.passphraseFlag()+" --host-key", string(otherKey))
	f.refused(1, "Connection refused", "m1", strings.Replace(add, ":2222", ":2223", 1)+f.passphraseFlag())
	f.do("m1", add+f.passphraseFlag())
	f.refused(1, "has backups with another passphrase", "m1", add+" --passphrase-file "+f.secretFile("not the right passphrase"))
	f.do("m1", "exec db.1 sh -c", "head -c 4000000 /dev/urandom >/data/good")
	f.do("m1", "backup run")

	// Slow: the task is not frozen while the leader waits for the mark of the target's owner.
	sshd := strings.TrimSpace(f.inside("nas", "cat /run/sshd.pid"))
	f.inside("nas", "kill -STOP "+sshd)
	for range 4 {
		f.do("m1", "backup run --detach db")
	}
	f.eventually("restic waits for the target", func() string {
		return f.inside("m1", "grep -qs -e '--no-loc[k]' /proc/[0-9]*/cmdline || echo not yet")
	})
	f.do("m1", "exec db.1 true")
	f.inside("nas", "kill -CONT "+sshd)
	f.do("m1", "backup run")
	if n := len(f.backupsOf("m1", "db")); n > 4 {
		t.Errorf("requests that waited together have made %d backups", n)
	}

	// A power cut can leave the files of restic's cache empty.
	for _, command := range []string{"backup run", "backup restore --as early db", "backup prune"} {
		f.inside("m1", "find "+f.data("m1")+"/backup/cache -type f -exec truncate -s 0 {} +")
		f.do("m1", command)
	}

	// Full: earlier backups can still be restored.
	f.do("m1", "exec db.1 sh -c", "head -c 40000000 /dev/urandom >/data/large")
	f.refused(1, "no space left on device", "m1", "backup run db")
	f.warns("m1", true, "service db: its backup of", "no space left on device")
	f.do("m1", "backup restore --as copy db")
	f.do("m1", "run --rm -v copy:/copy -v data:/data busybox cmp /copy/good /data/good")
	f.do("m1", "exec db.1 rm /data/large")
	f.do("m1", "backup run")
	f.warns("m1", false, "service db")

	// Damaged: nothing is replaced.
	f.do("m1", "backup check")
	packs, _ := filepath.Glob(filepath.Join(store, "services", "db", "data", "*", "*"))
	for _, pack := range packs {
		if content, err := os.ReadFile(pack); err == nil && len(content) > 1<<20 {
			content[1000]++
			writeFile(t, pack, string(content))
		}
	}
	f.refused(1, "check of nas/services/db: the repository is damaged", "m1", "backup check")
	f.refused(1, "the repository is damaged", "m1", "backup check --quick")
	f.warns("m1", true, "service db: the check of its backups has failed")
	f.refused(1, "The data is as it was", "m1", "backup restore db")
	f.do("m1", "run --rm -v copy:/copy -v data:/data busybox cmp /copy/good /data/good")
	if now := f.running("m1", "db", 1)[0].id; now != first {
		t.Errorf("the task %s was replaced by %s", first, now)
	}
}

// TestBackupMethods covers schedules, dumps, stops, the limit of a freeze, retention and roles, with cgroup v2.
func TestBackupMethods(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "--cgroup-version=2", "m1")
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	share := f.addShare("m1")
	f.do("m1", "backup target add --min-keep none"+f.passphraseFlag()+" share "+share)
	for _, part := range []struct {
		name string
		run  func(*fleet)
	}{
		{"dump", dumps}, {"stop", stopsForBackups}, {"freeze", limitsFreezes}, {"good", func(f *fleet) { keepsGoodBackups(f, share) }},
		{"roles", func(f *fleet) { limitsBackups(f, share) }},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(f.in(t)) })
	}
}

func dumps(f *fleet) {
	f.do("m1", "service create --detach --name dumped --backup-keep last=1 --backup",
		append([]string{"@every 2s", "--backup-command", "sh -c 'sleep 2; echo rows'"}, strings.Fields(volumeHolder)...)...)
	f.running("m1", "dumped", 1)
	f.eventually("the schedule makes a run", func() string {
		if out := f.do("m1", "backup ls dumped"); !strings.Contains(out, "(dump)") {
			return out
		}
		return ""
	})
	f.do("m1", "service update --detach --backup @yearly dumped")
	f.do("m1", "backup run dumped")
	f.do("m1", "backup run dumped")
	f.do("m1", "service update --detach dumped --backup-command", "sh -c 'echo half; echo broken >&2; exit 7'")
	f.refused(1, "the dump command has exited with 7: broken", "m1", "backup run dumped")
	f.do("m1", "backup prune") // it would list a snapshot of the failed run
	left := f.backupsOf("m1", "dumped")
	if len(left) != 1 {
		f.t.Fatalf("retention has left %+v", left)
	}
	if got := f.do("m1", "backup dump "+left[0].ID); got != "rows" {
		f.t.Errorf("the dump has %q", got)
	}
	f.do("m1", "service update --detach dumped --backup-command", "sh -c 'no_such_dump | gzip'")
	f.refused(1, "the backup has 0B, but had 5B", "m1", "backup run dumped")

	f.do("m1", "service update --detach dumped --backup-command", "sh -c 'sleep 9999 | cat'")
	f.do("m1", "backup run --detach dumped")
	dumping := func() bool { return strings.Contains(f.do("m1", "exec dumped.1 ps"), "sleep 9999") }
	f.soon("the dump command runs", dumping)
	f.do("m1", "backup cancel dumped")
	f.soon("the dump command and its children end", func() bool { return !dumping() })
	f.do("m1", "service rm dumped")
}

// keepsGoodBackups renames a service, empties its volume, deletes its snapshots and switches its backups off.
func keepsGoodBackups(f *fleet, share string) {
	flags := "--label com.docker.stack.namespace=app --backup @yearly --backup-keep last=1 --mount src=app_data,dst=/data " +
		"--mount type=bind,src=/tmp,dst=/uploads"
	f.createIdle("m1", "app_old", flags)
	f.do("m1", "exec app_old.1 sh -c", "seq 10000 >/data/rows")
	if r := f.try("m1", "backup run app_old"); !strings.Contains(r.err, "not covered: the bind mount /tmp") {
		f.t.Errorf("the backup says %+v", r)
	}
	f.do("m1", "service rm app_old")
	f.createIdle("m1", "app_db", flags)
	f.do("m1", "exec app_db.1 rm /data/rows")
	f.refused(1, "volume app_data has 0B, but had 48.9kB", "m1", "backup run app_db")
	f.warns("m1", true, "service app_db", "is suspect", "'skep backup accept app_db'")
	f.do("m1", "backup prune")
	f.do("m1", "backup restore app_db")
	f.do("m1", "exec app_db.1 grep -q 10000 /data/rows")
	f.warns("m1", false, "service app_db")

	snapshots, _ := filepath.Glob(filepath.Join(share, "stacks", "app", "snapshots", "*"))
	for _, path := range snapshots {
		if err := os.Remove(path); err != nil {
			f.t.Fatal(err)
		}
	}
	f.refused(1, "have disappeared", "m1", "backup prune")
	f.warns("m1", true, "service app_db", "have disappeared from the target share")
	f.do("m1", "backup accept app_db")
	f.warns("m1", false, "service app_db")

	f.do("m1", "backup run app_db")
	f.do("m1", "service update --detach --label-rm skep.backup --label-rm skep.backup.keep app_db")
	f.warns("m1", true, "service app_db: its backups were switched off")
	f.do("m1", "service rm app_db")
}

func stopsForBackups(f *fleet) {
	f.do("m1", "service create --detach --no-resolve-image --name stopped --backup @yearly --backup-method stop --mount src=flushed,dst=/data busybox sh -c",
		"trap 'echo flushed >/data/state; exit' TERM; echo open >/data/state; sleep 1000000 & wait")
	f.running("m1", "stopped", 1)
	f.do("m1", "backup run stopped")
	f.running("m1", "stopped", 1)
	f.do("m1", "backup restore --as after-stop stopped")
	if got := f.do("m1", "run --rm -v after-stop:/data busybox cat /data/state"); got != "flushed" {
		f.t.Errorf("the backup has %q", got)
	}
	f.do("m1", "service rm stopped")
}

// limitsFreezes changes so many files that no copy of them fits into the limit.
func limitsFreezes(f *fleet) {
	f.do("m1", "service create --detach --no-resolve-image --init --name busy --backup @yearly --backup-pause 100ms --mount src=busy,dst=/data busybox sh -c",
		"for i in 1 2 3 4 5 6 7 8; do seq 2000 | (cd /data; mkdir $i; cd $i; xargs touch); done; touch /data/ready; "+
			"while :; do find /data -exec touch -c {} +; sleep 0.3; done")
	f.running("m1", "busy", 1)
	f.eventually("the files are there", func() string { return f.try("m1", "exec busy.1 ls /data/ready").err })
	f.refused(1, "could not be copied within a freeze of 100ms", "m1", "backup run busy")
	f.do("m1", "exec busy.1 true")
	f.do("m1", "service rm busy")
}

func limitsBackups(f *fleet, share string) {
	shop, cafe := f.tenant("m1", "shop"), f.tenant("m1", "cafe")
	for name, c := range map[string]tenant{"shop": shop, "cafe": cafe} {
		f.do("m1", "access socket --role operate --stack "+name+" "+c.socket)
		c.do("service create --detach --name " + name + "_db --keep-data --backup @yearly --mount src=" + name + "_data,dst=/data" + volumeHolder)
		f.running("m1", name+"_db", 1)
	}
	shop.do("exec shop_db.1 sh -c", "echo orders >/data/file")
	shop.do("backup run shop_db")
	f.do("m1", "service update --detach --backup-target nowhere cafe_db")
	f.refused(1, "nowhere not found", "m1", "backup run")
	if n := len(f.backupsOf("m1", "shop_db")); n != 2 {
		f.t.Errorf("the label of another stack has left shop with %d backups", n)
	}
	id := f.backupsOf("m1", "shop_db")[0].ID
	shop.do("backup restore --as shop_old shop_db")
	cafe.denied("has no volume", "volume rm --node m1 shop_old")
	shop.do("volume rm --node m1 shop_old")
	cafe.denied("not found", "backup run shop_db")
	cafe.denied("not found", "backup cancel shop_db")
	cafe.denied("not found", "backup accept shop_db")
	cafe.denied("neither a service", "backup restore shop_db")
	cafe.answers(404, "POST", "/skep/backups/"+id+"/restore", `{"As": "cafe_loot"}`)
	cafe.denied("no node has a volume", "volume move --empty shop_data m1")
	shop.denied("must be STACK_NAME", "backup restore --as cafe_planted shop_db")
	for _, line := range []string{"backup target ls", "backup target rm share", "backup prune", "backup run", "backup cancel", "backup accept"} {
		shop.denied("needs the role", line)
	}
	if seen := cafe.do("backup ls --all") + cafe.do("volume ls --nodes"); strings.Contains(seen, "shop") || !strings.Contains(seen, "cafe_data") {
		f.t.Errorf("cafe sees:\n%s", seen)
	}
	for _, path := range []string{"/skep/backups", "/skep/backup-targets", "/swarm", "/info"} {
		if _, text := f.api("m1").send("GET", path, nil); strings.Contains(string(text), backupPassphrase) {
			f.t.Errorf("%s has the passphrase", path)
		}
	}

	// A target that is added again has its backups listed after a check.
	f.do("m1", "backup target rm share")
	f.eventually("its backups are forgotten", func() string { return strings.Repeat("listed ", len(f.backupsOf("m1", "shop_db"))) })
	f.do("m1", "backup target add"+f.passphraseFlag()+" again "+share)
	f.do("m1", "backup check --quick")
	shop.do("exec shop_db.1 rm /data/file")
	shop.do("backup restore shop_db")
	if got := shop.do("exec shop_db.1 cat /data/file"); got != "orders" {
		f.t.Errorf("the file has %q", got)
	}
}

// TestBackupsOnAWorker covers what needs a node other than the leader.
func TestBackupsOnAWorker(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.load("busybox", "m1", "w1")
	f.addShare("m1")
	t.Run("author", func(t *testing.T) { checksDumpsLikeExec(f.in(t)) })
	t.Run("drain", func(t *testing.T) { followsADrain(f.in(t)) })
}

// followsADrain drains a node while one backup runs there and another waits.
func followsADrain(f *fleet) {
	f.do("m1", "node update --availability pause m1")
	f.createIdle("m1", "db", "--keep-data --backup @yearly --mount src=data,dst=/data")
	f.do("m1", "node update --availability active m1")
	f.do("m1", "exec db.1 sh -c", "echo rows >/data/file")
	f.do("m1", "backup run --detach db") // it creates the repository first, which takes seconds
	f.do("m1", "node update --availability drain w1")
	f.do("m1", "backup run db")
	if list := f.do("m1", "backup ls db"); strings.Contains(list, "failed") {
		f.t.Errorf("the backups are:\n%s", list)
	}
}

// checksDumpsLikeExec has a volume that only its worker knows to be a path of the host.
func checksDumpsLikeExec(f *fleet) {
	shop := f.tenant("m1", "shop")
	f.do("m1", "access socket --role operate --stack shop "+shop.socket)
	const stack = " --label com.docker.stack.namespace=shop "
	f.inside("w1", "mkdir /run/hostonly")
	f.do("w1", "volume create -o type=none -o o=bind -o device=/run/hostonly"+stack+"shop_host")
	f.createIdle("m1", "shop_tool", stack+"--constraint node.role==worker --mount src=shop_host,dst=/host")
	shop.do("service update --detach --backup @yearly shop_tool --backup-command", "touch /host/by-shop")
	shop.denied("needs the role admin", "backup run shop_tool")
	f.inside("w1", "test ! -e /run/hostonly/by-shop")
	f.do("m1", "service rm shop_tool")
}

// TestLoseEveryServer deletes three hosts with the reference application, and brings it back from S3. Its images are in
// no registry.
func TestLoseEveryServer(t *testing.T) {
	t.Parallel()
	hosts := []string{"m1", "w1", "w2"}
	f := newFleet(t, append([]string{"store"}, hosts...)...)
	s3 := f.startS3("store")
	f.swarm(hosts[:1], hosts[1:])
	l := f.newLedger("m1", "w2", hosts)
	l.deploy(f)
	f.do("m1", "node update --label-add disk=fast w2")
	f.do("m1", "service update --detach --keep-data --backup @yearly --constraint-add node.labels.disk==fast ledger_db")
	f.do("m1", "service create --detach --no-resolve-image --name unsaved --keep-data --mount src=unsaved,dst=/data skep/whoami")
	f.addS3("m1", s3)
	f.refused(1, "signature", "m1", "backup target add"+f.passphraseFlag()+
		" --access-key the-access-key --secret-key-file "+f.secretFile("wrong")+" s3 "+s3.url)
	l.waitServing(f, hosts...)
	end := l.write(f, hosts...)
	f.soon("rows are written", func() bool { l.mu.Lock(); defer l.mu.Unlock(); return len(l.acknowledged) >= 20 })
	l.mu.Lock()
	before := slices.Clone(l.acknowledged)
	l.mu.Unlock()
	f.do("m1", "backup run")
	end()
	l.acknowledged = before
	root := f.do("m1", "swarm ca")

	f.skep("machine", append([]string{"rm", "-f"}, hosts...)...)
	f.skep("machine", append([]string{"create"}, hosts...)...)
	restore := "backup restore --all --advertise-addr eth0" + s3.flags + f.passphraseFlag() + " " + s3.url
	plan := f.try("m1", restore)
	for _, words := range []string{"Stacks:    ledger", "m1 (manager), w1, w2", "php", "ledger_rows of ledger_db", "No backup: unsaved", "use --yes"} {
		if !strings.Contains(plan.out+plan.err, words) {
			t.Errorf("the plan lacks %q:\n%s%s", words, plan.out, plan.err)
		}
	}

	// The first run is interrupted while it waits for the other hosts, and so is its host.
	f.exec([]string{"DOCKER_HOST=unix://" + filepath.Join(f.root, "m1", "skep.sock")}, "sh", "-c",
		skepBin()+" "+restore+" --yes >$0 2>&1 & until grep -q '1 of 3' $0; do kill -0 $! || exit; sleep 0.1; done; kill $!",
		filepath.Join(t.TempDir(), "output"))
	f.restartDaemon("m1", "KILL")
	f.warns("m1", true, "the swarm is being restored")
	if tasks := f.do("m1", "ps -q"); tasks != "" {
		t.Errorf("containers run before their data is back: %s", tasks)
	}
	for _, m := range hosts[1:] {
		f.do(m, "swarm join --advertise-addr eth0 --token "+f.do("m1", "swarm join-token -q worker")+" "+f.ip("m1")+":2377")
	}
	f.do("m1", "backup restore --all")
	f.runsOn("m1", "ledger_db", "w2")
	l.waitServing(f, hosts...)
	l.checkRows(f)
	f.waitsWith("m1", "unsaved", "has left the swarm", "it has no backup")
	if got := f.do("m1", "swarm ca"); got != root {
		t.Errorf("the root CA has changed:\n%s", got)
	}
	f.do("m1", "backup run ledger_db")
}
