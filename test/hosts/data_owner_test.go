package hosts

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
)

// twoSwarms is a swarm on the machine prod with a target, and a spare machine for other swarms.
type twoSwarms struct {
	share   string
	inbox   *inbox
	phrase  string    // the flag with the target's passphrase
	goodAt  time.Time // of the last state before the data was ruined
	goodID  string    // its snapshot
	restore string    // the command for the spare machine
}

// TestATargetHasOneOwner has a drill, another swarm and a restored copy use the target of a swarm that keeps running.
func TestATargetHasOneOwner(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "prod", "spare")
	s := &twoSwarms{share: t.TempDir(), inbox: f.newInbox("prod"), phrase: f.passphraseFlag()}
	newPhrase := f.secretFile("another passphrase of the tests")
	s.restore = "backup restore --all --yes --advertise-addr eth0 --passphrase-file " + newPhrase + " " + s.share
	s.setUp(f)
	for _, part := range []struct {
		name string
		run  func(*fleet)
	}{
		{"passphrase", func(f *fleet) { s.changePassphrase(f, newPhrase) }},
		{"drill", s.drill}, {"second swarm", s.secondSwarm}, {"restore", s.restoreNewest},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.run(f.in(t)) }) {
			return
		}
	}
}

func (s *twoSwarms) setUp(f *fleet) {
	f.swarm([]string{"prod"}, nil)
	f.load("busybox", "prod")
	f.do("prod", "swarm update --alert-after 1s")
	f.do("prod", "alert add --no-test all "+s.inbox.url+"/all")
	f.do("prod", "alert add --type heartbeat --every 1s --no-test pulse "+s.inbox.url+"/pulse")
	f.do("prod", "backup target add --schedule @yearly --check never"+s.phrase+" share "+s.share)
	const inShop = "--label " + cluster.LabelStack + "=shop --backup @yearly "
	f.createIdle("prod", "shop_db", inShop+"--mount src=shop_data,dst=/data")
	f.createIdle("prod", "shop_dumped", inShop+"--keep-data --mount src=shop_rows,dst=/data --backup-command hostname")
	f.do("prod", "service create --detach --no-resolve-image --name invoices --mode replicated-job --schedule", "@every 1s",
		"busybox", "sleep", "1000000") // the state has a run that is under way
	f.do("prod", "exec shop_db.1 sh -c", "echo good >/data/file")
	f.do("prod", "backup run")
	for _, b := range f.backupsOf("prod", "") {
		if b.Kind == cluster.BackupSwarm {
			s.goodAt, s.goodID = b.Ended, b.Snapshot
		}
	}
	f.do("prod", "alert rm pulse")
	f.do("prod", "service rm invoices")
	f.do("prod", "registry start")
	f.do("prod", "tag skep/whoami localhost:5000/app")
	f.do("prod", "push localhost:5000/app")
	f.soon("the second of the state is over", func() bool { return time.Since(s.goodAt) > time.Second })
	f.do("prod", "exec shop_db.1 sh -c", "echo ruined >/data/file")
	f.do("prod", "backup run shop_db")
	f.do("prod", "service rm shop_db")
	f.createIdle("prod", "shop_postgres", "--label "+cluster.LabelStack+"=shop --mount src=shop_data,dst=/data")
	f.do("prod", "backup run")
}

func (s *twoSwarms) changePassphrase(f *fleet, file string) {
	f.refused(0, "changed in: swarm, services/skep-registry, stacks/shop", "prod", "backup target add --new-passphrase-file "+file+" share")
	old := f.secretFile(backupPassphrase)
	for repo, keys := range map[string]int{"swarm": 1, "stacks/shop": 2} {
		path := filepath.Join(s.share, repo)
		out, _ := exec.Command(plainRestic(), "-r", path, "-p", old, "--no-cache", "--no-lock", "cat", "config").CombinedOutput()
		if left, _ := os.ReadDir(filepath.Join(path, "keys")); !strings.Contains(string(out), "wrong password") || len(left) != keys {
			f.t.Errorf("%s has %d keys, and with the old passphrase restic says: %s", repo, len(left), out)
		}
	}
	state, err := exec.Command(plainRestic(), "-r", s.share+"/swarm", "-p", file, "--no-cache", "--no-lock", "dump", "latest", "--tag", "kind=swarm", "/state").Output()
	if !strings.HasPrefix(string(state), "skep-backup") {
		f.t.Errorf("plain restic has dumped %.40q: %v", state, err)
	}
	s.phrase = " --passphrase-file " + file
}

// fingerprints returns the time of each directory below root, which shows a lock that was removed, and the hash of each file.
func fingerprints(f *fleet, root string) map[string]string {
	all := map[string]string{}
	err := filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			content, _ := os.ReadFile(path) // a directory has none
			all[path] = fmt.Sprint(info.ModTime(), sha256.Sum256(content))
		}
		return err
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return all
}

func (s *twoSwarms) drill(f *fleet) {
	before, pulses := fingerprints(f, s.share), len(s.inbox.calls("pulse"))
	until := " --time " + s.goodAt.UTC().Format(time.RFC3339)
	bySnapshot := f.do("spare", s.restore+" --dry-run --read-only --snapshot "+s.goodID[:8])
	out := f.do("spare", s.restore+" --drill"+until)
	if !strings.HasPrefix(out, bySnapshot) || !strings.Contains(out, "This swarm is a drill") {
		f.t.Errorf("with --time:\n%s\nwith --snapshot:\n%s", out, bySnapshot)
	}
	f.running("spare", "shop_db", 1)
	if got := f.do("spare", "exec shop_db.1 cat /data/file"); got != "good" {
		f.t.Errorf("the file has %q", got)
	}
	f.warns("spare", true, "the swarm is a drill", "service shop_dumped: it started empty")
	f.refused(1, "read-only", "spare", "backup run shop_db")
	f.refused(0, "only reads it", "spare", "backup target add --read-only=false share")
	f.do("spare", "backup check --quick")
	if !maps.Equal(before, fingerprints(f, s.share)) {
		f.t.Error("the drill has written to the target")
	}
	sentByDrill := func() (n int) {
		for _, call := range s.inbox.calls("all") {
			if call.Manager == "spare" {
				n++
			}
		}
		return n
	}
	if runs, beats := f.do("spare", "service ps -q invoices"), len(s.inbox.calls("pulse"))-pulses; runs != "" || beats+sentByDrill() > 0 {
		f.t.Errorf("the drill has the runs %q, and has sent %d heartbeats and %d alerts", runs, beats, sentByDrill())
	}

	// All of that begins when the drill becomes the real swarm, and the former one stops.
	f.do("spare", "backup target add --take-over share")
	f.soon("the schedule makes a run", func() bool { return f.do("spare", "service ps -q invoices") != "" })
	f.soon("it sends heartbeats and alerts", func() bool { return len(s.inbox.calls("pulse")) > pulses && sentByDrill() > 0 })
	f.warns("spare", false, "is a drill")
	const takeBack = "backup target add --take-over share"
	f.refused(1, "belongs to another swarm (manager spare", "prod", "backup prune")
	f.warns("prod", true, "belongs to another swarm", takeBack)
	f.refused(0, takeBack, "prod", "backup target ls")
	s.inbox.await("all", "firing target-owner share")
	f.do("spare", "swarm leave --force")
	f.do("prod", takeBack)
	f.warns("prod", false, "belongs to another swarm")
}

func (s *twoSwarms) secondSwarm(f *fleet) {
	f.swarm([]string{"spare"}, nil)
	before, add := fingerprints(f, s.share), "backup target add"+s.phrase+" share "+s.share
	f.refused(0, "belongs to another swarm (manager prod", "spare", add)
	f.refused(1, "read-only", "spare", "backup run")
	f.do("spare", "backup target add --read-only share")
	f.warns("spare", false, "belongs to another swarm")
	if !maps.Equal(before, fingerprints(f, s.share)) {
		f.t.Error("the second swarm has written to the target")
	}
	f.do("spare", "swarm leave --force")
}

func (s *twoSwarms) restoreNewest(f *fleet) {
	f.eventually("the volumes of the drill are removed", func() string { return f.try("spare", "volume rm -f shop_data shop_rows").err })
	out := f.do("spare", s.restore)
	for _, words := range []string{"shop_data of shop_postgres", "Take-over: share", "--drill", "skep exec -i shop_dumped.1", "'skep backup run shop_dumped'"} {
		if !strings.Contains(out, words) {
			f.t.Errorf("the output lacks %q:\n%s", words, out)
		}
	}
	f.running("spare", "shop_postgres", 1)
	if got := f.do("spare", "exec shop_postgres.1 cat /data/file"); got != "ruined" {
		f.t.Errorf("the file has %q", got)
	}
	f.eventually("the registry has its image", func() string { return f.try("spare", "pull -q localhost:5000/app").err })
	f.refused(1, "belongs to another swarm (manager spare", "prod", "backup run shop_dumped")

	f.running("spare", "shop_dumped", 1)
	f.refused(1, "it started empty", "spare", "backup run")
	f.do("spare", "backup run shop_dumped")
	f.warns("spare", false, "it started empty")
}
