package fdstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	answerTimeout = 2 * time.Second // for each message from or to the holder
	retryInterval = time.Second
)

// Config configures a Store.
type Config struct {
	// Dir is the directory for the holder's socket. Only root may enter it, and its path must be short.
	Dir string
	// Start starts a process that calls Hold with the listener. Only Run calls it.
	Start func(listener *os.File) error
	// Report is called with the result of each attempt to update the holder.
	Report func(error)
}

// Store passes sockets to the holder, which it starts for the first of them. Put and Remove do not block.
type Store struct {
	cfg  Config
	wake chan struct{} // capacity 1

	// These belong to Run.
	conn *net.UnixConn     // nil without a holder
	lost chan struct{}     // closed when conn has ended
	held map[string]*entry // what the holder has; the entries of an earlier daemon are nil

	mu        sync.Mutex
	wanted    map[string]*entry
	inherited map[string][]int // from the holder, and not taken yet
}

type entry struct{ sockets []syscall.Conn }

// Open gets the sockets of an earlier daemon from the holder, if one runs.
func Open(cfg Config) *Store {
	s := &Store{cfg: cfg, wake: make(chan struct{}, 1), wanted: map[string]*entry{}}
	s.inherited, _ = s.connect() // Run tries again and reports the error
	return s
}

// Take returns the sockets that an earlier daemon has put under a name, or nil. The caller closes them. It must
// call Take and Put before Run, which drops the inherited sockets that were not put again.
func (s *Store) Take(name string) (files []*os.File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, fd := range s.inherited[name] {
		files = append(files, os.NewFile(uintptr(fd), name))
	}
	delete(s.inherited, name)
	return files
}

// Put keeps sockets open until Remove, also after the end of this process.
func (s *Store) Put(name string, sockets ...syscall.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted[name] = &entry{sockets}
	s.signal()
}

// Remove makes the holder close the sockets of a name.
func (s *Store) Remove(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.wanted, name)
	s.signal()
}

func (s *Store) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run updates the holder until ctx ends, and replaces one that has died. The sockets must stay open until it
// returns.
func (s *Store) Run(ctx context.Context) error {
	s.mu.Lock()
	untaken := s.inherited
	s.inherited = nil
	s.mu.Unlock()
	for _, fds := range untaken {
		closeAll(fds)
	}
	defer s.disconnect()
	for {
		isFinal := ctx.Err() != nil
		err := s.update()
		if s.cfg.Report(err); isFinal { // one more update was made after ctx had ended
			return nil
		}
		wake, retry := s.wake, (<-chan time.Time)(nil)
		if err != nil {
			s.disconnect()
			wake, retry = nil, time.After(retryInterval)
		}
		select {
		case <-wake:
		case <-retry:
		case <-s.lost:
			s.disconnect()
		case <-ctx.Done():
		}
	}
}

// update sends the holder the difference between what it has and what is wanted.
func (s *Store) update() error {
	s.mu.Lock()
	wanted := maps.Clone(s.wanted)
	s.mu.Unlock()
	if s.conn == nil {
		old, err := s.connect()
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
			if len(wanted) == 0 {
				return nil
			}
			if err = s.start(); err == nil {
				old, err = s.connect()
			}
		}
		if err != nil {
			return err
		}
		for _, fds := range old {
			closeAll(fds)
		}
	}
	for name := range s.held {
		if wanted[name] == nil {
			if err := s.send(name, nil); err != nil {
				return err
			}
			delete(s.held, name)
		}
	}
	for name, e := range wanted {
		if s.held[name] != e {
			// A socket is closed if Remove was called meanwhile.
			if err := s.send(name, e.sockets); err != nil && !errors.Is(err, net.ErrClosed) {
				return err
			}
			s.held[name] = e
		}
	}
	return nil
}

// send sends fds and the descriptors of sockets. It recurses to nest one Control call for each socket, so that none
// can be closed meanwhile. Callers pass no fds.
func (s *Store) send(name string, sockets []syscall.Conn, fds ...int) error {
	if len(sockets) == 0 {
		return errors.Join(s.conn.SetWriteDeadline(time.Now().Add(answerTimeout)), send(s.conn, name, fds))
	}
	raw, err := sockets[0].SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	err = raw.Control(func(fd uintptr) { sendErr = s.send(name, sockets[1:], append(fds, int(fd))...) })
	return errors.Join(err, sendErr)
}

func (s *Store) addr() *net.UnixAddr {
	return &net.UnixAddr{Net: "unixpacket", Name: filepath.Join(s.cfg.Dir, "s")}
}

// connect connects to the holder and returns what it has.
func (s *Store) connect() (map[string][]int, error) {
	conn, err := net.DialUnix("unixpacket", nil, s.addr())
	if err != nil {
		return nil, err
	}
	all, held := map[string][]int{}, map[string]*entry{}
	for {
		_ = conn.SetReadDeadline(time.Now().Add(answerTimeout)) // fails only if conn is closed
		name, fds, err := receive(conn)
		if err != nil {
			for _, fds := range all {
				closeAll(fds)
			}
			return nil, errors.Join(fmt.Errorf("the process at %s does not answer: %w", s.addr(), err), conn.Close())
		}
		if name == endOfList {
			break
		}
		all[name], held[name] = fds, nil
	}
	_ = conn.SetReadDeadline(time.Time{})
	lost := make(chan struct{})
	go func() {
		defer close(lost)
		_, _ = io.Copy(io.Discard, conn) // the holder sends nothing more
	}()
	s.conn, s.lost, s.held = conn, lost, held
	return all, nil
}

func (s *Store) disconnect() {
	if s.conn != nil {
		_ = s.conn.Close()
		<-s.lost
	}
	s.conn, s.lost, s.held = nil, nil, nil
}

// start starts a holder. It creates the holder's socket, so that it can connect at once.
func (s *Store) start() error {
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return err
	}
	if err := os.Remove(s.addr().Name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	l, err := net.ListenUnix("unixpacket", s.addr())
	if err != nil {
		return err
	}
	defer l.Close()
	l.SetUnlinkOnClose(false)
	file, err := l.File()
	if err != nil {
		return err
	}
	defer file.Close()
	return s.cfg.Start(file)
}
