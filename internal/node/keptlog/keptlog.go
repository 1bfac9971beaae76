// Package keptlog keeps the logs of tasks after their containers are removed, within a budget of bytes. Each log is a
// directory whose name says whose it is, so there is no index that a crash could damage.
package keptlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	maxLogs  = 10_000  // limits the memory, and the files that a reader opens
	overhead = 8 << 10 // bytes that a log counts beyond its size: its directory and its last block
	// taskShareDivisor divides the budget into what one task gets, so that it cannot displace all others.
	taskShareDivisor = 4
)

// Log describes the log of a task.
type Log struct {
	ServiceID, TaskID string
	Slot              int
	Created, Ended    time.Time // of its container
	Size              int64
}

// name returns the name of the log's directory.
func (l Log) name() string {
	return fmt.Sprintf("%s.%s.%d.%d.%d", l.ServiceID, l.TaskID, l.Slot, l.Created.UnixNano(), l.Ended.UnixNano())
}

// parseName is the reverse of name.
func parseName(name string) (l Log, ok bool) {
	var created, ended int64
	_, err := fmt.Sscanf(strings.ReplaceAll(name, ".", " "), "%s %s %d %d %d", &l.ServiceID, &l.TaskID, &l.Slot, &created, &ended)
	l.Created, l.Ended = time.Unix(0, created), time.Unix(0, ended)
	return l, err == nil && l.name() == name && !strings.Contains(name, "/")
}

// Store has the kept logs of a node.
type Store struct {
	dir    string
	budget int64

	mu   sync.Mutex
	logs []Log // sorted by Ended; guarded by mu
	size int64 // of logs; guarded by mu
}

// Open reads which logs a directory has, and removes those that exceed the budget. If budget is zero, no log is kept.
// The Store can be used even if there is an error.
func Open(dir string, budget int64) (*Store, error) {
	s := &Store{dir: dir, budget: budget}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	for _, e := range entries {
		if l, ok := parseName(e.Name()); ok {
			s.add(l)
		}
	}
	return s, errors.Join(err, s.trim())
}

// Path returns the path of a log for stdio.OpenReader.
func (s *Store) Path(l Log) string { return filepath.Join(s.dir, l.name(), "log") }

// Keep moves the newest files of the log at path into the store, before the log's container is removed. After a crash
// it can be called again.
func (s *Store) Keep(l Log, path string) error {
	if _, ok := parseName(l.name()); !ok {
		return fmt.Errorf("invalid ids: service %q, task %q", l.ServiceID, l.TaskID)
	}
	if s.budget == 0 || SizeOf(path) == 0 {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(s.Path(l)), 0o700); err != nil {
		return err
	}
	err := moveNewest(path, s.Path(l), s.budget/taskShareDivisor-SizeOf(s.Path(l)))
	s.add(l)
	return errors.Join(err, s.trim())
}

// add lists a log that is on disk.
func (s *Store) add(l Log) {
	l.Size = SizeOf(s.Path(l)) + overhead
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(l.TaskID)
	i, _ := slices.BinarySearchFunc(s.logs, l.Ended, func(x Log, t time.Time) int { return x.Ended.Compare(t) })
	s.logs, s.size = slices.Insert(s.logs, i, l), s.size+l.Size
}

// forget takes the log of a task off the list and returns it. The caller holds mu.
func (s *Store) forget(task string) (l Log, found bool) {
	i := s.index(task)
	if i < 0 {
		return l, false
	}
	l = s.logs[i]
	s.logs, s.size = slices.Delete(s.logs, i, i+1), s.size-l.Size
	return l, true
}

// trim removes the oldest logs until the rest is within the limits.
func (s *Store) trim() error {
	for {
		oldest := ""
		s.mu.Lock()
		if s.size > s.budget || len(s.logs) > maxLogs {
			oldest = s.logs[0].TaskID
		}
		s.mu.Unlock()
		if oldest == "" {
			return nil
		}
		if err := s.Remove(oldest); err != nil {
			return err
		}
	}
}

// Remove removes the log of a task, if there is one.
func (s *Store) Remove(task string) error {
	s.mu.Lock()
	l, found := s.forget(task)
	s.mu.Unlock()
	if !found {
		return nil
	}
	return os.RemoveAll(filepath.Dir(s.Path(l)))
}

// Find returns the log of a task.
func (s *Store) Find(task string) (l Log, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := s.index(task); i >= 0 {
		return s.logs[i], true
	}
	return l, false
}

// index returns the position of a task's log, or -1. The caller holds mu.
func (s *Store) index(task string) int {
	return slices.IndexFunc(s.logs, func(l Log) bool { return l.TaskID == task })
}

// List returns all logs, the one that has ended first at the beginning.
func (s *Store) List() []Log {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.logs)
}
