//go:build root

package upgrades

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/ledger"
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestUpgrade upgrades managers one by one from each released build to the current one, while
// clients send requests and write to the swarm. The managers hold every kind of object that the
// release could store. Nothing may be lost, stopped or displayed differently, and all managers must
// derive byte-identical state from the log. The reference application runs too, from 1.0.0 on.
// From 1.2.0 on it must lose no request, and the release's program is deleted after the upgrade.
//
// The releases before the newest one are tested only with SKEP_LONG=1.
func TestUpgrade(t *testing.T) {
	fleet.ParallelLong(t)
	for _, commit := range releases.Commits(t) {
		t.Run(commit[:7], func(t *testing.T) {
			if commit != releases.Last(t) && os.Getenv("SKEP_LONG") == "" {
				t.Skip("an older release: only with SKEP_LONG=1, as in make test-long")
			}
			bin := releases.Build(t, commit) // building it may need the host's network
			cloud.Run(t, func(t *testing.T) { upgrade(t, commit, bin) })
		})
	}
}

func upgrade(t *testing.T, commit, bin string) {
	all := releases.Commits(t)
	since := func(release string) bool { return slices.Index(all, commit) >= slices.Index(all, release) }
	installed := filepath.Join(t.TempDir(), filepath.Base(bin))
	fleet.Output(t, "", nil, "cp", bin, installed)
	managers := []string{"m1", "m2", "m3"}
	f, replace := releases.NewFleet(t, installed, managers)
	f.Swarm(managers, nil, "--default-addr-pool", "10.10.0.0/16") // 1.0.0 would give the hosts' subnet to a network
	f.Do("m1", "swarm update --snapshot-interval 10")             // tests the old build's snapshots, not only its log
	f.Do("m1", "service create --detach --name web --replicas 3 --publish 8080:80 --update-parallelism 2"+
		fleet.QuickUpdates+"skep/whoami")
	f.Running("m1", "web", 3)
	dir, ca := t.TempDir(), testca.Start(f, "m1", 0)
	var data *storedData
	var vars []string
	if since(releases.V110) {
		data = newStoredData(f)
		vars = data.env(f)
	}
	var stacks *storedStacks
	if since(releases.V120) {
		stacks = newStoredStacks(f)
		vars = append(vars, stacks.env(f)...)
	}
	populate(f, bin, commit, dir, ca, vars)
	settle(f, "m1")
	checkData := func() {}
	if data != nil {
		checkData = data.remember(f)
	}
	var checks []func()
	var l *ledger.App
	if since(releases.V100) {
		checks = []func(){rememberAccess(f, dir), rememberCertificates(f, dir, ca), rememberJobs(f)}
		l = ledger.New(f, "m1", "m2", managers)
		l.Deploy(f)
		l.WaitServing(f, managers...)
	}
	if stacks != nil {
		checks = slices.Insert(checks, 0, stacks.remember(f))
	}
	f.Prioritize() // lookups wait for a restarting daemon, and glibc gives up after 10 seconds
	before, pids := inspectAll(f, managers), sleepers(f, managers)
	stored := identicalState(f, managers)
	endRows := func() []workload.Answer { return nil }
	if l != nil {
		endRows = l.Write(f, managers...)
	}
	for i, m := range managers {
		written, served := workload.WriteConfigs(f, managers), startTraffic(f, managers)
		replace(m)
		f.Eventually(m+" is back", func() string {
			return fleet.Wants(3, strings.Count(f.Try(m, "node ls", "--format", "{{.Status}}").Out, "Ready"), "nodes that are ready")
		})
		served("while " + m + " was upgraded")
		f.Do(m, "service update --detach --env-add STEP="+m+" web")
		f.Do(m, fmt.Sprintf("service scale --detach web=%d", 4+i))
		settle(f, m) // a host whose daemon is down does not learn which tasks stop
		names := written()
		v := identicalState(f, managers)
		if i < len(managers)-1 && v.Format() != stored.Format() {
			t.Fatalf("the state is in format %d, which the earlier build does not read", v.Format())
		}
		for _, name := range names {
			if store.Configs.Named(v, name) == nil {
				t.Errorf("the config %s was acknowledged and is gone", name)
			}
		}
		if len(names) == 0 {
			t.Error("nobody could write")
		}
	}
	if answers := endRows(); since(releases.V120) {
		ledger.CheckAnswers(f, answers)
		f.Run("rm", installed) // as a package manager does
	}
	f.Eventually("the state rises to the newest format", func() string {
		return fleet.Wants(store.Format, int(identicalState(f, managers).Format()), "as its format")
	})
	f.Running("m1", "web", 6)
	after, rewritten := inspectAll(f, managers), identicalState(f, managers)
	checkUnchanged(f, before, after)
	checkVersions(f, managers[0], before, after, rewritten)
	checkRewritten(f, stored, rewritten)
	if now := sleepers(f, managers); now != pids {
		t.Errorf("the processes of containers were\n%s\nand are\n%s", pids, now)
	}
	for _, check := range checks {
		check()
	}
	if l != nil {
		l.LosesNoRequest(f, managers, func() {
			daemons.Restart(f, "m3", "TERM") // its containers are still those that the release has started
			daemons.Restart(f, "m2", "KILL")
			l.Deploy(f)
		})
		l.CheckRows(f)
		l.CheckVolumeUsers(f, 1)
		f.Do("m1", "service rm ledger_web ledger_worker ledger_db") // their health checks and queries would run to the end
	}
	checkStillUsable(f)
	checkData()
	if stacks != nil {
		stacks.checkUsable(f, ca)
	}
	if data != nil {
		data.restoreOnNewHost(f)
	}
	if stacks != nil {
		checkRestoredStacks(f, "new")
	}
	if commit[:7] == "0adf334" {
		staysEditable(f)
	}
}

// staysEditable updates a service that current validation would refuse. Fields that an update does
// not touch remain allowed.
func staysEditable(f *fleet.Fleet) {
	f.T.Helper()
	for _, change := range []string{"scale --detach old=1", "update --detach --label-add a=b old", "update --detach --force old", "update --detach --replicas 0 old", "rollback --detach old"} {
		f.Do("m2", "service "+change)
	}
	f.Refused(1, "cannot be published from the network", "m2", "service update --detach --publish-add 8200:80 old")
}

// identicalState waits until the managers' states are byte-identical, and returns that state.
func identicalState(f *fleet.Fleet, managers []string) store.View {
	f.T.Helper()
	var first *store.Store
	f.Eventually("all managers have the same state", func() string {
		var state []byte
		for i, m := range managers {
			st, err := storedState(f, m)
			if err != nil {
				return fmt.Sprintf("%s: %v", m, err)
			}
			var b bytes.Buffer
			if err := st.Snapshot(&b); err != nil {
				f.T.Fatal(err)
			}
			if i == 0 {
				first, state = st, b.Bytes()
			} else if !bytes.Equal(state, b.Bytes()) {
				return fmt.Sprintf("%s at entry %d has another one than %s at %d", m, st.View().Index(), managers[0], first.View().Index())
			}
		}
		return ""
	})
	return first.View()
}

// storedState loads a manager's state from its disk: the last snapshot and the log after it.
func storedState(f *fleet.Fleet, machine string) (*store.Store, error) {
	dir := f.T.TempDir()
	from := filepath.Join(f.Root, machine, "data", "swarm")
	if out, err := exec.Command("sh", "-c", `cp -a "$1"/raft* "$2"`, "", from, dir).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	keys, err := raftlog.OpenKeys(filepath.Join(dir, "raft-keys.json"), nil)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	st := store.New()
	log, err := raftlog.New(raftlog.Config{
		ID: machine, Addr: listener.Addr().String(), Dir: filepath.Join(dir, "raft"), Keys: keys, Store: st, Listener: listener,
		Dial: func(context.Context, string) (net.Conn, error) { return nil, errors.New("nobody is asked") },
		Log:  slog.New(slog.DiscardHandler), ForceNewCluster: true, Tick: time.Second,
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(f.T.Context())
	cancel()
	return st, log.Run(ctx)
}
