package hosts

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

	"github.com/skep-dev/skep/internal/manager/raftlog"
	"github.com/skep-dev/skep/internal/manager/store"
)

// TestUpgrade upgrades managers one by one from each released build to the current one, while
// clients send requests and write to the swarm. The managers hold every kind of object that the
// release could store. Nothing may be lost, stopped or displayed differently, and all managers must
// derive byte-identical state from the log. The reference application runs too, from 1.0.0 on.
//
// The releases before the newest one are tested only with SKEP_LONG=1.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	all := releases(t)
	for i, commit := range all {
		t.Run(commit[:7], func(t *testing.T) {
			if i < len(all)-1 && os.Getenv("SKEP_LONG") == "" {
				t.Skip("SKIPPED: an older release: make test-long")
			}
			bin := release(t, commit) // building it may need the host's network
			inCloud(t, func(t *testing.T) { upgrade(t, commit, bin) })
		})
	}
}

func upgrade(t *testing.T, commit, bin string) {
	managers := []string{"m1", "m2", "m3"}
	f, replace := fleetOf(t, bin, managers)
	f.swarm(managers, nil, "--default-addr-pool", "10.10.0.0/16") // 1.0.0 would give the hosts' subnet to a network
	f.do("m1", "swarm update --snapshot-interval 10")             // tests the old build's snapshots, not only its log
	f.do("m1", "service create --detach --name web --replicas 3 --publish 8080:80 skep/whoami")
	f.running("m1", "web", 3)
	dir, ca := t.TempDir(), f.newAuthority("m1", 0)
	var data *storedData
	var vars []string
	if all := releases(t); slices.Index(all, commit) > slices.Index(all, release100) {
		data = f.newStoredData()
		vars = data.env(f)
	}
	f.populate(bin, commit, dir, ca, vars)
	f.settle("m1")
	checkData := func() {}
	if data != nil {
		checkData = data.remember(f)
	}
	var checks []func()
	var l *ledger
	if _, err := os.Stat(filepath.Join(dir, "operator")); err == nil { // the release has grants, and all else of 1.0.0
		checks = []func(){f.rememberAccess(dir), f.rememberCertificates(dir, ca), f.rememberJobs()}
		l = f.newLedger("m1", "m2", managers)
		l.deploy(f)
		l.waitServing(f, managers...)
	}
	before, pids := f.inspectAll(managers), f.sleepers(managers)
	format := f.identicalState(managers).Format()
	endRows := func() []answered { return nil }
	if l != nil {
		endRows = l.write(f, managers...) // requests may fail: the resolver of 1.0.0 ends with its daemon
	}
	for i, m := range managers {
		if now := f.identicalState(managers).Format(); now != format {
			t.Fatalf("the state is in format %d, which the earlier build does not read", now)
		}
		written, served := f.writes(managers), f.startTraffic(managers)
		replace(m)
		f.eventually(m+" is back", func() string {
			return wants(3, strings.Count(f.try(m, "node ls", "--format", "{{.Status}}").out, "Ready"), "nodes that are ready")
		})
		served("while " + m + " was upgraded")
		f.do(m, "service update --detach --env-add STEP="+m+" web")
		f.do(m, fmt.Sprintf("service scale --detach web=%d", 4+i))
		f.settle(m) // a host whose daemon is down does not learn which tasks stop
		names := written()
		v := f.identicalState(managers)
		for _, name := range names {
			if store.Configs.Named(v, name) == nil {
				t.Errorf("the config %s was acknowledged and is gone", name)
			}
		}
		if len(names) == 0 {
			t.Error("nobody could write")
		}
	}
	endRows()
	f.eventually("the state rises to the newest format", func() string {
		return wants(store.Format, int(f.identicalState(managers).Format()), "as its format")
	})
	f.running("m1", "web", 6)
	f.checkUnchanged(before, f.inspectAll(managers))
	if now := f.sleepers(managers); now != pids {
		t.Errorf("the processes of containers were\n%s\nand are\n%s", pids, now)
	}
	for _, check := range checks {
		check()
	}
	if l != nil {
		l.losesNoRequest(f, managers, func() {
			f.restartDaemon("m3", "TERM") // its containers are still those that the release has started
			l.deploy(f)
		})
		l.checkRows(f)
		l.checkVolumeUsers(f, 1)
	}
	f.checkStillUsable()
	checkData()
	if commit[:7] == "0adf334" {
		f.staysEditable()
	}
}

// staysEditable updates a service that current validation would refuse. Fields that an update does
// not touch remain allowed.
func (f *fleet) staysEditable() {
	f.t.Helper()
	for _, change := range []string{"scale --detach old=1", "update --detach --label-add a=b old", "update --detach --force old", "update --detach --replicas 0 old", "rollback --detach old"} {
		f.do("m2", "service "+change)
	}
	f.refused(1, "cannot be published from the network", "m2", "service update --detach --publish-add 8200:80 old")
}

func wants(want, got int, what string) string {
	if want == got {
		return ""
	}
	return fmt.Sprintf("%d %s, not %d", got, what, want)
}

// identicalState waits until the managers' states are byte-identical, and returns that state.
func (f *fleet) identicalState(managers []string) store.View {
	f.t.Helper()
	var first *store.Store
	f.eventually("all managers have the same state", func() string {
		var state []byte
		for i, m := range managers {
			st, err := f.state(m)
			if err != nil {
				return fmt.Sprintf("%s: %v", m, err)
			}
			var b bytes.Buffer
			if err := st.Snapshot(&b); err != nil {
				f.t.Fatal(err)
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

// state loads a manager's state from its disk: the last snapshot and the log after it.
func (f *fleet) state(machine string) (*store.Store, error) {
	dir := f.t.TempDir()
	from := filepath.Join(f.root, machine, "data", "swarm")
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
	ctx, cancel := context.WithCancel(f.t.Context())
	cancel()
	return st, log.Run(ctx)
}
