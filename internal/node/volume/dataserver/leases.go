package dataserver

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Leases knows which other nodes may recover this node's volumes automatically. A task with such a volume runs without a
// manager only while all of them promise not to. It implements agent.Leases.
type Leases struct {
	file string
	dial func(ctx context.Context, nodeID, addr string) (net.Conn, error)

	saving  keylock.Mutex       // guards holders and its file
	holders map[string][]holder // by volume; nil until the file has been read
}

// holder is a node that has, or has lately had, a standby for an automatic recovery.
type holder struct {
	NodeID, Addr string
	fed          time.Time // when a pass was last meant for it; zero after a restart
}

// holderTime is how long a former holder counts. After that its standby is too old for an automatic recovery.
const holderTime = 2 * cluster.MaxAutomaticLoss

func (l *Leases) load() error {
	if l.holders != nil {
		return nil
	}

	all := map[string][]holder{}
	raw, err := os.ReadFile(l.file)
	if err == nil {
		err = json.Unmarshal(raw, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, holders := range all {
		for i := range holders {
			holders[i].fed = time.Now()
		}
	}
	l.holders = all

	return nil
}

// record notes on disk that a pass over volumes is meant for a peer, which may be zero.
func (l *Leases) record(names []string, peer datacall.Peer, automatic bool) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	if err := l.load(); err != nil {
		return err
	}

	next, changed := maps.Clone(l.holders), false
	for _, name := range names {
		holders := slices.DeleteFunc(slices.Clone(next[name]), func(h holder) bool {
			return !automatic || h.NodeID == peer.NodeID || time.Since(h.fed) > holderTime
		})
		if automatic && peer.NodeID != "" {
			holders = append(holders, holder{peer.NodeID, peer.Addr, time.Now()})
		}

		same := func(a, b holder) bool { return a.NodeID == b.NodeID && a.Addr == b.Addr }
		changed = changed || !slices.EqualFunc(holders, next[name], same)
		if next[name] = holders; len(holders) == 0 {
			delete(next, name)
		}
	}

	if changed {
		raw, _ := json.Marshal(next) // it has only strings
		if err := atomicfile.WriteFile(l.file, raw); err != nil {
			return err
		}
	}
	l.holders = next

	return nil
}

// Renew asks for a promise about each of the volumes that can be recovered automatically. needed is false if there is none.
func (l *Leases) Renew(ctx context.Context, volumes []string) (needed bool, _ error) {
	l.saving.Lock()
	err := l.load()
	all := l.holders // record replaces the map, and does not change it
	l.saving.Unlock()
	if err != nil {
		return true, err
	}

	for _, name := range volumes {
		for _, h := range all[name] {
			if err := l.ask(ctx, name, h); err != nil {
				return true, err
			}
			needed = true
		}
	}

	return needed, nil
}

func (l *Leases) ask(ctx context.Context, name string, h holder) error {
	conn, err := l.dial(ctx, h.NodeID, h.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()

	_, err = post(ctx, conn, "/promises/"+name, http.StatusOK)

	return err
}
