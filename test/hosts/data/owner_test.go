//go:build root

package data

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// twoSwarms is a swarm on the machine prod with a target, and a spare machine for other swarms.
type twoSwarms struct {
	share   string
	inbox   *inbox.Server
	phrase  string    // the flag with the target's passphrase
	goodAt  time.Time // of the last state before the data was ruined
	goodID  string    // its snapshot
	restore string    // the command for the spare machine
}

// TestATargetHasOneOwner has a drill, another swarm and a restored copy use the target of a swarm that keeps running.
func TestATargetHasOneOwner(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "prod", "spare")
	s := &twoSwarms{share: t.TempDir(), inbox: inbox.Start(f, "prod"), phrase: backups.PassphraseFlag(f)}
	newPhrase := backups.SecretFile(f, "another passphrase of the tests")
	s.restore = "swarm restore --yes --advertise-addr eth0 --passphrase-file " + newPhrase + " --target " + s.share
	s.setUp(f)
	for _, part := range []struct {
		name string
		run  func(*fleet.Fleet)
	}{
		{"passphrase", func(f *fleet.Fleet) { s.changePassphrase(f, newPhrase) }},
		{"drill", s.drill}, {"second swarm", s.secondSwarm}, {"restore", s.restoreNewest},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.run(f.In(t)) }) {
			return
		}
	}
}

func (s *twoSwarms) setUp(f *fleet.Fleet) {
	f.Swarm([]string{"prod"}, nil)
	f.Load("busybox", "prod")
	f.Do("prod", "swarm update --alert-after 1s")
	f.Do("prod", "alert receiver add --no-test all "+s.inbox.URL+"/all")
	f.Do("prod", "alert receiver add --type heartbeat --every 1s --no-test pulse "+s.inbox.URL+"/pulse")
	f.Do("prod", "backup target add --schedule @yearly --check never"+s.phrase+" share "+s.share)
	const inShop = "--label " + cluster.LabelStack + "=shop --backup @yearly "
	createIdle(f, "prod", "shop_db", inShop+"--mount src=shop_data,dst=/data")
	createIdle(f, "prod", "shop_dumped", inShop+"--keep-data --mount src=shop_rows,dst=/data --backup-command hostname")
	f.Do("prod", "service create --detach --no-resolve-image --name invoices --mode replicated-job --schedule", "@every 1s",
		"busybox", "sleep", "1000000") // the state has a run that is under way
	f.Do("prod", "exec shop_db.1 sh -c", "echo good >/data/file")
	f.Do("prod", "backup run")
	for _, b := range backups.Of(f, "prod", "") {
		if b.Kind == cluster.BackupSwarm {
			s.goodAt, s.goodID = b.Ended, b.Snapshot
		}
	}
	f.Do("prod", "alert receiver rm pulse")
	f.Do("prod", "service rm invoices")
	f.Do("prod", "registry enable")
	f.Do("prod", "tag skep/whoami localhost:5000/app")
	f.Do("prod", "push localhost:5000/app")
	eventually(f, "the second of the state is over", func() bool { return time.Since(s.goodAt) > time.Second })
	f.Do("prod", "exec shop_db.1 sh -c", "echo ruined >/data/file")
	f.Do("prod", "backup run shop_db")
	f.Do("prod", "service rm shop_db")
	createIdle(f, "prod", "shop_postgres", "--label "+cluster.LabelStack+"=shop --mount src=shop_data,dst=/data")
	f.Do("prod", "backup run")
}

func (s *twoSwarms) changePassphrase(f *fleet.Fleet, file string) {
	f.Refused(0, "changed in: swarm, services/skep-registry, stacks/shop", "prod", "backup target update --new-passphrase-file "+file+" share")
	old := backups.SecretFile(f, backups.Passphrase)
	for repo, keys := range map[string]int{"swarm": 1, "stacks/shop": 2} {
		path := filepath.Join(s.share, repo)
		out, _ := exec.Command(backups.Restic(), "-r", path, "-p", old, "--no-cache", "--no-lock", "cat", "config").CombinedOutput()
		if left, _ := os.ReadDir(filepath.Join(path, "keys")); !strings.Contains(string(out), "wrong password") || len(left) != keys {
			f.T.Errorf("%s has %d keys, and with the old passphrase restic says: %s", repo, len(left), out)
		}
	}
	state, err := exec.Command(backups.Restic(), "-r", s.share+"/swarm", "-p", file, "--no-cache", "--no-lock", "dump", "latest", "--tag", "kind=swarm", "/state").Output()
	if !strings.HasPrefix(string(state), "skep-backup") {
		f.T.Errorf("plain restic has dumped %.40q: %v", state, err)
	}
	s.phrase = " --passphrase-file " + file
}

// fingerprints returns the time of each directory below root, which shows a lock that was removed, and the hash of each file.
func fingerprints(f *fleet.Fleet, root string) map[string]string {
	all := map[string]string{}
	err := filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			content, _ := os.ReadFile(path) // a directory has none
			all[path] = fmt.Sprint(info.ModTime(), sha256.Sum256(content))
		}
		return err
	})
	if err != nil {
		f.T.Fatal(err)
	}
	return all
}

func (s *twoSwarms) drill(f *fleet.Fleet) {
	before, pulses := fingerprints(f, s.share), len(s.inbox.Calls("pulse"))
	until := " --time " + s.goodAt.UTC().Format(time.RFC3339)
	bySnapshot := f.Do("spare", s.restore+" --dry-run --drill --snapshot "+s.goodID[:8])
	out := f.Do("spare", s.restore+" --drill"+until)
	if !strings.HasPrefix(out, bySnapshot) || !strings.Contains(out, "This swarm is a drill") {
		f.T.Errorf("with --time:\n%s\nwith --snapshot:\n%s", out, bySnapshot)
	}
	f.Running("spare", "shop_db", 1)
	if got := f.Do("spare", "exec shop_db.1 cat /data/file"); got != "good" {
		f.T.Errorf("the file has %q", got)
	}
	await.Warning(f, "spare", true, "the swarm is a drill", "service shop_dumped: it started empty")
	f.Refused(1, "read-only", "spare", "backup run shop_db")
	f.Refused(0, "only reads it", "spare", "backup target update --read-only=false share")
	f.Do("spare", "backup check --quick")
	if !maps.Equal(before, fingerprints(f, s.share)) {
		f.T.Error("the drill has written to the target")
	}
	sentByDrill := func() (n int) {
		for _, call := range s.inbox.Calls("all") {
			if call.Manager == "spare" {
				n++
			}
		}
		return n
	}
	if runs, beats := f.Do("spare", "service ps -q invoices"), len(s.inbox.Calls("pulse"))-pulses; runs != "" || beats+sentByDrill() > 0 {
		f.T.Errorf("the drill has the runs %q, and has sent %d heartbeats and %d alerts", runs, beats, sentByDrill())
	}

	// All of that begins when the drill becomes the real swarm, and the former one stops.
	f.Do("spare", "backup target update --take-over share")
	eventually(f, "the schedule makes a run", func() bool { return f.Do("spare", "service ps -q invoices") != "" })
	eventually(f, "it sends heartbeats and alerts", func() bool { return len(s.inbox.Calls("pulse")) > pulses && sentByDrill() > 0 })
	await.Warning(f, "spare", false, "is a drill")
	const takeBack = "backup target update --take-over share"
	f.Refused(1, "belongs to another swarm (manager spare", "prod", "backup prune")
	await.Warning(f, "prod", true, "belongs to another swarm", takeBack)
	f.Refused(0, takeBack, "prod", "backup target ls")
	s.inbox.Await("all", "firing target-owner share")
	f.Do("spare", "swarm leave --force")
	f.Do("prod", takeBack)
	await.Warning(f, "prod", false, "belongs to another swarm")
}

func (s *twoSwarms) secondSwarm(f *fleet.Fleet) {
	f.Swarm([]string{"spare"}, nil)
	before, add := fingerprints(f, s.share), "backup target add"+s.phrase+" share "+s.share
	f.Refused(0, "belongs to another swarm (manager prod", "spare", add)
	f.Refused(1, "read-only", "spare", "backup run")
	f.Do("spare", "backup target update --read-only share")
	await.Warning(f, "spare", false, "belongs to another swarm")
	if !maps.Equal(before, fingerprints(f, s.share)) {
		f.T.Error("the second swarm has written to the target")
	}
	f.Do("spare", "swarm leave --force")
}

func (s *twoSwarms) restoreNewest(f *fleet.Fleet) {
	f.Eventually("the volumes of the drill are removed", func() string { return f.Try("spare", "volume rm -f shop_data shop_rows").Err })
	out := f.Do("spare", s.restore)
	for _, words := range []string{"shop_data of shop_postgres", "Take-over: share", "--drill", "skep exec -i shop_dumped.1", "'skep backup accept shop_dumped'"} {
		if !strings.Contains(out, words) {
			f.T.Errorf("the output lacks %q:\n%s", words, out)
		}
	}
	f.Running("spare", "shop_postgres", 1)
	if got := f.Do("spare", "exec shop_postgres.1 cat /data/file"); got != "ruined" {
		f.T.Errorf("the file has %q", got)
	}
	f.Eventually("the registry has its image", func() string { return f.Try("spare", "pull -q localhost:5000/app").Err })
	f.Refused(1, "belongs to another swarm (manager spare", "prod", "backup run shop_dumped")

	f.Running("spare", "shop_dumped", 1)
	f.Refused(1, "it started empty", "spare", "backup run")
	f.Do("spare", "backup run shop_dumped")
	await.Warning(f, "spare", false, "it started empty")
}
