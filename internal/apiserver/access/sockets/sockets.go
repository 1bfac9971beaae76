// Package sockets has the unix sockets of this host whose clients have limited rights. Their settings are in a
// file, so that they exist again after a restart of the daemon.
package sockets

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Socket is a socket with the rights of its clients.
type Socket struct {
	Path  string
	Group string `json:",omitempty"` // may use it, besides root; "" is the group of the daemon's own socket
	cluster.ClientRights
}

func (x Socket) identity() *access.Identity {
	return &access.Identity{Name: x.Path, ClientRights: x.ClientRights}
}

// Limits of the sockets of a host.
const (
	maxSockets = 100
	maxPath    = 100 // bytes; the kernel allows 107
)

// Sockets opens and closes the sockets of this host.
type Sockets struct {
	File   string // has the settings
	Listen func(path, group string) (net.Listener, error)
	// InMemory means that Listen creates no files, so that their directories need not belong to root.
	InMemory bool
	Group    *listeners.Group
	Log      *slog.Logger
	// Seals returns the seals that this node knows.
	Seals func() cluster.Seals

	mu   sync.Mutex // held while sockets are opened and the file is written
	all  []Socket   // sorted by path
	open map[string]*listeners.Member
	// stacks has the stacks of each socket that counted at the last call of Confine, by its path.
	stacks  map[string][]string
	unsaved bool // Confine has changed all, and could not write the file
}

// Open reads the file and opens its sockets. One that cannot be opened is logged and stays in the file.
func (s *Sockets) Open() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = map[string]*listeners.Member{}
	valid := func(b []byte) error { return json.Unmarshal(b, &[]Socket{}) }
	raw, damage, err := atomicfile.Load(s.File, valid)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if damage != nil {
		s.Log.Warn("the list of sockets with limited rights was repaired", "err", damage)
	}
	if err == nil {
		s.all, err = decode(raw)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.File, err)
	}
	for _, x := range s.all {
		if err := s.serve(x); err != nil {
			s.Log.Error("a socket with limited rights is not served", "socket", x.Path, "err", err)
		}
	}
	return nil
}

func (s *Sockets) serve(x Socket) error {
	if !s.InMemory {
		if err := checkPath(x.Path); err != nil {
			return err
		}
	}
	l, err := s.Listen(x.Path, x.Group)
	if err != nil {
		return err
	}
	s.open[x.Path] = s.Group.Add(l, access.Peer{Identity: x.identity()}, nil)
	return nil
}

// checkPath returns an error if a socket would replace another file, or if others than root could replace it.
func checkPath(path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return errs.Conflictf("%s exists and is not a socket", path)
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for ; ; dir = filepath.Dir(dir) {
		info, err := os.Lstat(dir)
		if err != nil {
			return err
		}
		if link := info.Mode().Type() == fs.ModeSymlink; link {
			return errs.Invalidf("%s is a symbolic link: name the directory itself", dir)
		}
		owner, _ := info.Sys().(*syscall.Stat_t)
		if owner == nil || owner.Uid != 0 || info.Mode().Perm()&0o022 != 0 { // 0o022: writable by the group or others
			return errs.Invalidf("others than root can change %s: choose a directory such as /run/skep", dir)
		}
		if dir == "/" {
			return nil
		}
	}
}

// List returns the sockets, sorted by path.
func (s *Sockets) List() []Socket {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.all)
}

// Create opens a socket and keeps it for later starts.
func (s *Sockets) Create(x Socket) error {
	if !filepath.IsAbs(x.Path) || filepath.Clean(x.Path) != x.Path || len(x.Path) > maxPath {
		return errs.Invalidf("invalid path of a socket %.200q: it must be absolute and at most %d bytes long", x.Path, maxPath)
	}
	if err := x.Validate(); err != nil {
		return err
	}
	x.ClientRights = s.Seals().MarkNew(x.ClientRights)
	s.mu.Lock()
	defer s.mu.Unlock()
	at, found := s.find(x.Path)
	if found {
		return errs.Conflictf("the socket %s already exists", x.Path)
	}
	if len(s.all) >= maxSockets {
		return errs.Invalidf("there are %d sockets, which is the maximum", maxSockets)
	}
	if err := s.serve(x); err != nil {
		return err
	}
	all := slices.Insert(slices.Clone(s.all), at, x)
	if err := s.save(all); err != nil {
		return errors.Join(err, s.closeSocket(x.Path))
	}
	s.all = all
	return nil
}

// Update changes the rights of a socket, closes its connections and returns the new rights. The socket's file
// stays the same, since containers may have mounted it.
func (s *Sockets) Update(path string, c skepapi.RightsChange) (cluster.ClientRights, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, found := s.find(path)
	if !found {
		return cluster.ClientRights{}, errs.NotFoundf("socket %s not found", path)
	}
	if c.Expires != nil {
		return cluster.ClientRights{}, errs.Invalidf("--expires: a socket does not expire; remove it with 'skep access rm'")
	}
	rights, err := c.Apply(s.all[at].ClientRights, s.Seals())
	if err != nil || rights.Equal(s.all[at].ClientRights) {
		return rights, err
	}
	all := slices.Clone(s.all)
	all[at].ClientRights = rights
	if err := s.save(all); err != nil {
		return cluster.ClientRights{}, err
	}
	s.all = all
	if m := s.open[path]; m != nil {
		m.SetIdentity(all[at].identity())
	}
	return rights, nil
}

// Remove closes a socket with its connections.
func (s *Sockets) Remove(path string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, found := s.find(path)
	if !found {
		return errs.NotFoundf("socket %s not found", path)
	}
	all := slices.Delete(slices.Clone(s.all), at, at+1)
	if err := s.save(all); err != nil {
		return err
	}
	s.all = all
	return s.closeSocket(path)
}

func (s *Sockets) find(path string) (int, bool) {
	return slices.BinarySearchFunc(s.all, path, func(x Socket, p string) int { return strings.Compare(x.Path, p) })
}

func (s *Sockets) closeSocket(path string) error {
	m := s.open[path]
	delete(s.open, path)
	if m == nil {
		return nil // it could not be opened
	}
	err := m.Close()
	if remover, ok := m.Listener.(interface{ Remove() error }); ok { // otherwise the socket's file would outlive the daemon
		err = errors.Join(err, remover.Remove())
	}
	return err
}

func (s *Sockets) save(all []Socket) error {
	raw, err := encode(all)
	if err != nil {
		return err
	}
	return atomicfile.Save(s.File, raw)
}
