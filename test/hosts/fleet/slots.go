package fleet

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// SharedSlot is the variable for a process in which a test runs itself again. That process takes no slot.
const SharedSlot = sharedSlotName + "=1"

const sharedSlotName = "SKEP_TEST_SHARED_SLOT"

// runSlots has the slots of this `go test` command. It is nil if the tests of this process take none.
var runSlots *slots

// Main is the TestMain of each package of tests. All packages of one `go test` command together run two tests for
// each core, or as many as -parallel says. On average, a test keeps a core busy for a third of its time, and the rest is
// room for its peaks, in which real timers would otherwise expire.
func Main(m *testing.M) {
	flag.Parse()
	if testing.Short() || os.Getenv(sharedSlotName) != "" {
		m.Run()
		return
	}
	n := 2 * runtime.GOMAXPROCS(0)
	flag.Visit(func(f *flag.Flag) {
		if f.Name == "test.parallel" {
			n = f.Value.(flag.Getter).Get().(int)
		}
	})
	// The slots are the only limit. With a second one, tests that wait for a slot could block those that have one.
	if err := flag.Set("test.parallel", "10000"); err != nil || n < 1 {
		log.Fatalf("-parallel %d: %v", n, err)
	}
	// The go command keeps the programs of all packages in one directory, and removes it at its end.
	dir := filepath.Dir(filepath.Dir(os.Args[0]))
	if !strings.HasPrefix(filepath.Base(dir), "go-build") {
		var err error
		if dir, err = os.MkdirTemp("", "skep-slots-"); err != nil {
			log.Fatal(err)
		}
		defer os.RemoveAll(dir)
	}
	runSlots = &slots{dir: dir, n: n}
	m.Run()
}

// Parallel replaces t.Parallel: it also waits for a slot, which the test has until it ends. A subtest uses the slot of
// its parent, and takes another only to run beside a sibling.
func Parallel(t *testing.T) { parallel(t, ordinary) }

// ParallelLong is like Parallel, for a test that takes minutes. Such tests start early, so that none ends long after
// all others. They do not get all slots, since most keep their hosts under load and would slow each other down.
func ParallelLong(t *testing.T) { parallel(t, urgent) }

func parallel(t *testing.T, p priority) {
	if runSlots == nil {
		t.Parallel()
		return
	}
	// This comes before t.Parallel, so that a test of this package that calls Alone finds the lock taken.
	t.Cleanup(must(runSlots.announce()))
	t.Parallel()
	t.Cleanup(must(runSlots.take(t.Name(), p)))
	restartTimer(t)
}

// OnlyInLongRun skips a test unless SKEP_LONG is set. A stage of `make test-long` in scripts/test-long.sh must name the test.
func OnlyInLongRun(t *testing.T) {
	t.Helper()
	if os.Getenv("SKEP_LONG") == "" {
		t.Skip("takes minutes, or needs an older release: only with SKEP_LONG=1, as in make test-long")
	}
}

// Alone is for a test that needs an idle machine. It waits until no other test runs or waits for a slot.
func Alone(t *testing.T) {
	if runSlots == nil {
		return
	}
	t.Parallel() // or the other tests of the package would wait for this one
	t.Cleanup(must(runSlots.takeAll(t.Name())))
	restartTimer(t)
}

// must panics if a file in the temporary directory cannot be locked, since no test can run then.
func must(release func(), err error) func() {
	if err != nil {
		panic(err)
	}
	return release
}

// needSlot fails a test that would run outside the limit.
func needSlot(t *testing.T) {
	t.Helper()
	if runSlots != nil && runSlots.holderOf(t.Name()) == nil {
		t.Fatal("call fleet.Parallel, fleet.ParallelLong or fleet.Alone first")
	}
}

// restartTimer keeps the wait for a slot out of the time that is reported for a test, as t.Parallel does with its own
// wait. The package testing has no method for that.
func restartTimer(t *testing.T) {
	if start := reflect.ValueOf(t).Elem().FieldByName("start"); start.Kind() == reflect.Struct {
		if now := start.FieldByName("now"); now.IsValid() && now.Type() == reflect.TypeFor[time.Time]() {
			*(*time.Time)(now.Addr().UnsafePointer()) = time.Now()
		}
	}
}

type priority int

const (
	ordinary priority = iota
	urgent
)

// slots limits the tests of several processes by locks on files, which end with their process:
//
//	slot-N   is locked by the test that has the slot
//	machine  is shared by all tests that run or wait, or locked by one that runs alone
//	urgent   is shared by the urgent tests that wait; the first third of the slots is theirs meanwhile
type slots struct {
	dir string
	n   int

	queues  [urgent + 1]sync.Mutex // of each priority, one test of a process polls
	holders sync.Map               // a *holder for the name of each test that has a slot
}

// holder is a test that has a slot.
type holder struct {
	lent  sync.Mutex // locked while a parallel subtest uses the slot
	queue sync.Mutex // one of its subtests polls
}

// holderOf returns the test of that name or its nearest ancestor that has a slot, or nil.
func (s *slots) holderOf(name string) *holder {
	for ; name != "."; name = filepath.Dir(name) {
		if h, ok := s.holders.Load(name); ok {
			return h.(*holder)
		}
	}
	return nil
}

// announce makes takeAll wait until release is called. A test calls it before take.
func (s *slots) announce() (release func(), err error) { return s.lock("machine", syscall.LOCK_SH) }

// takeAll waits until no test is announced, and keeps others from starting.
func (s *slots) takeAll(name string) (release func(), err error) {
	unlock, err := s.lock("machine", syscall.LOCK_EX)
	if err != nil {
		return nil, err
	}
	return s.hold(name, unlock), nil
}

// take waits for a slot.
func (s *slots) take(name string, p priority) (release func(), err error) {
	parent, queue := s.holderOf(name), &s.queues[p]
	if parent != nil { // what has begun ends first
		p, queue = urgent, &parent.queue
	}
	if p == urgent {
		unlock, err := s.lock("urgent", syscall.LOCK_SH)
		if err != nil {
			return nil, err
		}
		defer unlock()
	}
	queue.Lock()
	defer queue.Unlock()
	for ; ; time.Sleep(PollEvery) {
		if parent != nil && parent.lent.TryLock() {
			return s.hold(name, parent.lent.Unlock), nil
		}
		unlock, err := s.tryTake(p)
		if err == nil {
			return s.hold(name, unlock), nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, err
		}
	}
}

// tryTake locks a free slot, or fails with EWOULDBLOCK.
func (s *slots) tryTake(p priority) (unlock func(), err error) {
	first := 0
	if p == ordinary {
		switch unlock, err = s.lock("urgent", syscall.LOCK_EX|syscall.LOCK_NB); {
		case err == nil:
			unlock()
		case errors.Is(err, syscall.EWOULDBLOCK):
			first = (s.n + 2) / 3
		default:
			return nil, err
		}
	}
	for i := first; i < s.n; i++ {
		if unlock, err = s.lock("slot-"+strconv.Itoa(i), syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
			break
		}
	}
	return unlock, err
}

func (s *slots) hold(name string, unlock func()) (release func()) {
	s.holders.Store(name, new(holder))
	return func() {
		s.holders.Delete(name)
		unlock()
	}
}

func (s *slots) lock(name string, how int) (unlock func(), err error) {
	file, err := os.OpenFile(filepath.Join(s.dir, name), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	for err = syscall.EINTR; errors.Is(err, syscall.EINTR); {
		err = syscall.Flock(int(file.Fd()), how)
	}
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("lock %s: %w", file.Name(), err)
	}
	return func() { file.Close() }, nil
}
