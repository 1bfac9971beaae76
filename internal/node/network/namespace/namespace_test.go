//go:build root

package namespace

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/testenv"
)

func needRoot(t *testing.T) {
	testenv.NeedRoot(t)
}

// currentNS returns the calling thread's network namespace.
func currentNS(t *testing.T) string {
	t.Helper()
	to, err := os.Readlink(ofThread)
	if err != nil {
		t.Fatal(err)
	}
	return to
}

func TestDo(t *testing.T) {
	needRoot(t)
	path, err := Make(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(Remove(path), Remove(path)); err != nil || Exists(path) {
			t.Errorf("removed twice: %v, still there: %v", err, Exists(path))
		}
	}()
	if !Exists(path) || Exists(filepath.Dir(path)) || Exists(path+"x") {
		t.Errorf("Exists: namespace %v, its directory %v, missing path %v; want true, false, false", Exists(path), Exists(filepath.Dir(path)), Exists(path+"x"))
	}
	home, inner := currentNS(t), ""
	wrong := errors.New("what f returns")
	err = DoAt(path, func(ns netns.NsHandle) error {
		inner = currentNS(t)
		return Do(ns, func() error { return wrong })
	})
	if err != wrong || inner == home || currentNS(t) != home {
		t.Errorf("error %v, namespace %s inside, %s before, %s after", err, inner, home, currentNS(t))
	}
	// A function that calls runtime.Goexit, as t.Fatal does, and a path that is not a namespace.
	_ = DoAt(path, func(netns.NsHandle) error { runtime.Goexit(); return nil })
	if err := DoAt(os.DevNull, func(netns.NsHandle) error { t.Error("called"); return nil }); err == nil {
		t.Error("DoAt accepted a device file as a namespace")
	}
	if currentNS(t) != home {
		t.Errorf("the thread is in namespace %s, want the original one", currentNS(t))
	}
}

func TestSet(t *testing.T) {
	needRoot(t)
	path, err := Make(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer Remove(path)
	const key, alike, none = "net/ipv4/ip_default_ttl", "net/ipv4/ping_group_range", "net/ipv4/skep_has_none"
	err = DoAt(path, func(ns netns.NsHandle) error {
		got, err := SetAll(ns, map[string]string{key: "33", alike: "0\t2147483647", none: "1"})
		if len(got) != 1 || got[0] != key {
			t.Errorf("changed: %v", got)
		}
		if b, err := os.ReadFile("/proc/sys/" + key); string(b) != "33\n" {
			t.Errorf("sysctl = %q, %v; want 33", b, err)
		}
		if _, err := Set(key, "many"); !errors.Is(err, unix.EINVAL) {
			t.Errorf("not a number: %v", err)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if b, _ := os.ReadFile("/proc/sys/" + key); string(b) == "33\n" {
		t.Error("the sysctl changed in the test's own namespace")
	}
}

func TestPool(t *testing.T) {
	needRoot(t)
	dir := t.TempDir()
	p := NewPool(dir, 2, hostinfo.Users{})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- p.Run(ctx) }()
	full := func() {
		for end := time.Now().Add(10 * time.Second); p.needsMore(); runtime.Gosched() {
			if time.Now().After(end) {
				t.Fatal("the pool was not refilled")
			}
		}
	}
	full()
	mine, err := p.Take()
	if err != nil || !Exists(mine) {
		t.Fatal(mine, err)
	}
	full()
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	left := func() (n int) {
		files, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		return len(files)
	}
	if n := left(); n != 1 {
		t.Errorf("%d namespaces left by the pool; want only the one in use", n)
	}
	// Leftovers of an earlier process are removed, but namespaces in use are kept.
	if _, err := Make(dir); err != nil {
		t.Fatal(err)
	}
	if err := p.Sweep(nil); err != nil || left() != 2 {
		t.Errorf("%d namespaces left (%v); want 2: Sweep must keep the pool's own", left(), err)
	}
	if err := NewPool(dir, 2, hostinfo.Users{}).Sweep(map[string]bool{mine: true}); err != nil || left() != 1 || !Exists(mine) {
		t.Errorf("%d namespaces left by the sweep (%v); want only the one in use", left(), err)
	}
	if err := Remove(mine); err != nil {
		t.Error(err)
	}
}
