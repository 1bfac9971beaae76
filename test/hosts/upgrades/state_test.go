//go:build root

package upgrades

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// identicalState waits until the managers' states are byte-identical, and returns that state.
func identicalState(f *fleet.Fleet, managers []string) *store.Store {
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
	return first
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
