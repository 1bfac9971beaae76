package membership

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// Files in <data-root>/swarm.
const (
	fileState    = "state.json"
	dirCerts     = "certificates"
	dirRaft      = "raft"
	fileKeys     = "raft-keys.json"
	stateVersion = 1
)

// state is what a node must remember over a restart, besides its certificate, its tasks and the
// log.
type state struct {
	Version int
	NodeID  string
	addresses
	// Tunnel is the address of this node in the underlay, or zero.
	Tunnel netip.Addr `json:",omitzero"`
	// Managers are the last known managers.
	Managers []dispatch.Manager
	// Former are the managers from before a restore or a forced new cluster on this host; see secondswarm.go.
	Former []dispatch.Manager `json:",omitempty"`
	// KeepLogIn names the directory that gets the log when this manager is demoted; see keptlog.go. If it is empty,
	// the log is deleted.
	KeepLogIn string `json:",omitempty"`
	// Joined is the address of this node in the Raft group. It is empty if the node is not a
	// member.
	Joined string `json:",omitempty"`
	// Runs has the random ids of the daemon's starts, the current one last; see dispatch.Hello.
	Runs []string `json:",omitempty"`
	// Refused explains that another host has this node's identity and how to join again. It is
	// normally empty.
	Refused string `json:",omitempty"`
	// Leaderless is the alert of a manager without a leader, until its end has been reported.
	Leaderless *cluster.Alert `json:",omitempty"`
}

// maxRuns limits the remembered starts. A daemon cannot restart more often than that before
// managers consider it down.
const maxRuns = 32

// start creates the id of this start and writes it to disk before other nodes see it. If that
// fails, the id of the last start is used.
func (s *state) start(dir string) error {
	next := *s
	next.Runs = append(slices.Clone(s.Runs[max(0, len(s.Runs)-maxRuns+1):]), ident.New())
	if err := next.save(dir); err != nil {
		return err
	}
	*s = next
	return nil
}

// run returns the id of this start and those of earlier ones.
func (s *state) run() (current string, before []string) {
	if len(s.Runs) == 0 {
		return "", nil
	}
	return s.Runs[len(s.Runs)-1], s.Runs[:len(s.Runs)-1]
}

// dataAddr returns the address for overlay traffic.
func (s *state) dataAddr() netip.Addr {
	if s.Tunnel.IsValid() {
		return s.Tunnel
	}
	return s.Data
}

// hasState reports whether there is a membership on disk.
func hasState(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, fileState))
	return err == nil
}

// loadState reads the state. It returns nil if this host is in no swarm. damage is set if the file
// was damaged and its copy was used.
func loadState(dir string) (s *state, damage, err error) {
	valid := func(b []byte) error {
		s = new(state)
		if err := json.Unmarshal(b, s); err != nil {
			return err
		}
		if s.Version != stateVersion || s.NodeID == "" {
			return errors.New("it is not of this version")
		}
		return nil
	}
	_, damage, err = atomicfile.Load(filepath.Join(dir, fileState), valid)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, fmt.Errorf("swarm state: %w", err)
	}
	return s, damage, nil
}

// move changes the addresses of the node, also in the list of managers. Other managers learn them
// when it connects; see manager.joinGroup.
func (s *state) move(to addresses) {
	s.Managers = slices.Clone(s.Managers)
	for i := range s.Managers {
		if s.Managers[i].NodeID == s.NodeID {
			s.Managers[i].Addr = to.Advertise.String()
		}
	}
	s.addresses = to
}

// save writes the state atomically.
func (s *state) save(dir string) error {
	s.Version = stateVersion
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return fmt.Errorf("swarm state: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("swarm state: %w", err)
	}
	if err := atomicfile.Save(filepath.Join(dir, fileState), b); err != nil {
		return fmt.Errorf("swarm state: %w", err)
	}
	return nil
}

// wipe deletes all files of the membership. The state is deleted first, so that after a crash the
// host is in no swarm.
func wipe(dir string) error {
	err := atomicfile.Remove(filepath.Join(dir, fileState))
	for _, logDir := range keptLogs(dir) {
		err = errors.Join(err, os.RemoveAll(logDir))
	}
	return errors.Join(err, os.RemoveAll(filepath.Join(dir, dirCerts)), wipeLog(dir))
}

// wipeLog deletes the files that only managers may have.
func wipeLog(dir string) error {
	err := atomicfile.Remove(filepath.Join(dir, fileKeys))
	for _, path := range raftlog.Traces(filepath.Join(dir, dirRaft)) {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}
