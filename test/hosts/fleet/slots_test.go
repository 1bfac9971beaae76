package fleet

import (
	"errors"
	"syscall"
	"testing"
	"time"
)

// twoProcesses returns n slots as two processes see them. A lock belongs to an open file, not to a process.
func twoProcesses(t *testing.T, n int) (a, b *slots) {
	dir := t.TempDir()
	return &slots{dir: dir, n: n}, &slots{dir: dir, n: n}
}

func wantNoSlot(t *testing.T, s *slots, p priority) {
	t.Helper()
	if _, err := s.tryTake(p); !errors.Is(err, syscall.EWOULDBLOCK) {
		t.Fatalf("got %v, want no free slot", err)
	}
}

func TestProcessesShareTheSlots(t *testing.T) {
	a, b := twoProcesses(t, 2)
	release := must(a.take("TestA", ordinary))
	defer must(b.take("TestB", ordinary))()
	wantNoSlot(t, b, urgent)
	release()
	must(b.tryTake(ordinary))()
}

func TestOnlyASecondSubtestTakesAnotherSlot(t *testing.T) {
	a, b := twoProcesses(t, 2)
	defer must(a.take("TestA", ordinary))()
	first := must(a.take("TestA/group/first", ordinary))
	must(b.tryTake(ordinary))()
	defer must(a.take("TestA/group/second", ordinary))()
	wantNoSlot(t, b, ordinary)
	first()
	must(a.take("TestA/group/third", ordinary))()
}

func TestLongTestsStartFirst(t *testing.T) {
	a, b := twoProcesses(t, 1)
	a.queues[urgent].Lock() // keeps the long test waiting while the slot is free
	started := make(chan func())
	go func() { started <- must(a.take("TestLong", urgent)) }()
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		release, err := b.tryTake(ordinary)
		if err != nil {
			break
		}
		release()
		if time.Since(began) > 10*time.Second {
			t.Fatal("an ordinary test gets a slot while a long one waits")
		}
	}
	a.queues[urgent].Unlock()
	(<-started)()
	must(b.tryTake(ordinary))()
}

func TestAloneExcludesAllOthers(t *testing.T) {
	a, b := twoProcesses(t, 2)
	release := must(a.announce())
	if _, err := b.lock("machine", syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
		t.Fatalf("got %v, want that no test runs alone beside an announced one", err)
	}
	release()
	defer must(b.takeAll("TestAlone"))()
	if _, err := a.lock("machine", syscall.LOCK_SH|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
		t.Fatalf("got %v, want that no test is announced beside one that runs alone", err)
	}
}
