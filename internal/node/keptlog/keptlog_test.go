package keptlog

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func open(t *testing.T, dir string, budget int64) *Store {
	t.Helper()
	s, err := Open(dir, budget)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// keep keeps a log whose files have the given texts, by suffix. It has ended in the second ended.
func keep(t *testing.T, s *Store, task string, ended int64, files map[string]string) Log {
	t.Helper()
	path := filepath.Join(t.TempDir(), "id-json.log")
	for suffix, text := range files {
		if err := os.WriteFile(path+suffix, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	l := Log{ServiceID: "web", TaskID: task, Slot: 2, Created: time.Unix(0, 0), Ended: time.Unix(ended, 0)}
	if err := s.Keep(l, path); err != nil {
		t.Fatal(err)
	}
	return l
}

func tasks(s *Store) (ids string) {
	for _, l := range s.List() {
		ids += l.TaskID
	}
	return ids
}

func TestTheOldestLogsLeaveTheBudget(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, 4*(overhead+1000))
	for i, task := range []string{"b", "a", "c", "d", "e"} {
		keep(t, s, task, []int64{2, 1, 3, 4, 5}[i], map[string]string{"": strings.Repeat("x", 1000)})
	}
	keep(t, s, "silent", 6, map[string]string{"": ""})
	if got := tasks(s); got != "bcde" {
		t.Errorf("kept %s", got)
	}
	if again := open(t, dir, 1<<20); fmt.Sprint(again.List()) != fmt.Sprint(s.List()) {
		t.Errorf("after a restart %v, before %v", again.List(), s.List())
	}
	if got := tasks(open(t, dir, 2*(overhead+1000))); got != "de" {
		t.Errorf("with a smaller budget: %s", got)
	}
	keep(t, open(t, dir, 0), "f", 7, map[string]string{"": "x"})
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("without a budget: %v", left)
	}
}

func TestALargeLogKeepsItsEndAndDisplacesNoOther(t *testing.T) {
	s := open(t, t.TempDir(), 40_000)
	keep(t, s, "a", 1, map[string]string{"": "crash"})
	l := keep(t, s, "b", 2, map[string]string{
		"": strings.Repeat("n", 9997), ".1": strings.Repeat("o", 50_000) + "end", ".2": "oldest", ".1.gz.new": "draft",
	})
	rest, _ := os.ReadFile(s.Path(l) + ".1")
	if size := SizeOf(s.Path(l)); size != 10_000 || string(rest) != "end" || tasks(s) != "ab" {
		t.Errorf("%d bytes, %.20q of the older file, tasks %s", size, rest, tasks(s))
	}
}

func TestAnInterruptedKeepIsCompleted(t *testing.T) {
	dir := t.TempDir()
	keep(t, open(t, dir, 1<<20), "a", 1, map[string]string{"": "new"})
	s := open(t, dir, 1<<20)
	keep(t, s, "a", 1, map[string]string{".1": "older"})
	if all := s.List(); len(all) != 1 || all[0].Size != overhead+8 {
		t.Errorf("got %+v", all)
	}
}

func TestIDsCannotLeadOutOfTheDirectory(t *testing.T) {
	for _, id := range []string{"", "..", "a/b", "a.b"} {
		if open(t, t.TempDir(), 1<<20).Keep(Log{ServiceID: id, TaskID: "t", Created: time.Unix(0, 0), Ended: time.Unix(0, 0)}, "") == nil {
			t.Errorf("%q is accepted", id)
		}
	}
}
