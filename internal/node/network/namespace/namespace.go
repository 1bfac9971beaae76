// Package namespace creates, enters and configures network namespaces. The packages network and overlay
// create the interfaces in them.
package namespace

import (
	"errors"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const ofThread = "/proc/thread-self/ns/net"

// Here returns the namespace of the calling thread.
func Here() (netns.NsHandle, error) { return netns.GetFromPath(ofThread) }

// Do calls f on a thread in ns. Sockets that f opens stay in ns. Goroutines that f starts are not in ns.
func Do(ns netns.NsHandle, f func() error) error {
	return visit(func() error { return netns.Set(ns) }, f)
}

// DoAt is Do for the namespace that is bound to a file.
func DoAt(path string, f func(ns netns.NsHandle) error) error {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	return Do(ns, func() error { return f(ns) })
}

// Within is DoAt for callers that do not need the namespace itself.
func Within(path string, f func() error) error {
	return DoAt(path, func(netns.NsHandle) error { return f() })
}

// visit calls f on a thread that enter has moved to another namespace, and moves the thread back. If that
// fails, the thread ends with its goroutine, so that no other code runs in the wrong namespace.
func visit(enter, f func() error) (err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		var home netns.NsHandle
		if home, err = Here(); err != nil {
			runtime.UnlockOSThread()
			return
		}
		defer home.Close()
		if err = enter(); err != nil {
			runtime.UnlockOSThread()
			return
		}
		err = f()
		if netns.Set(home) == nil {
			runtime.UnlockOSThread() // otherwise the thread ends with the goroutine
		}
	}()
	<-done
	return err
}

// ID identifies a namespace. Another one may later have the same path.
type ID struct{ dev, ino uint64 }

// Open opens the namespace that is bound to path. The caller closes the handle with Close, also after an error.
func Open(path string) (netns.NsHandle, ID, error) {
	h, err := netns.GetFromPath(path)
	if err != nil {
		return netns.None(), ID{}, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(h), &st); err != nil {
		_ = h.Close()
		return netns.None(), ID{}, err
	}
	return h, ID{uint64(st.Dev), st.Ino}, nil
}

// Remapped reports whether ns belongs to another user namespace than this process.
func Remapped(ns netns.NsHandle) bool {
	owner, err := unix.IoctlRetInt(int(ns), unix.NS_GET_USERNS)
	if err != nil {
		return false
	}
	defer unix.Close(owner)
	var theirs, ours unix.Stat_t
	return unix.Fstat(owner, &theirs) == nil && unix.Stat("/proc/self/ns/user", &ours) == nil && theirs.Ino != ours.Ino
}

// Close closes a namespace, if it is open.
func Close(ns netns.NsHandle) {
	if ns.IsOpen() {
		_ = ns.Close()
	}
}

// Exists reports whether a namespace is mounted at path. Without one, path is missing or an empty file.
func Exists(path string) bool {
	info, err := os.Stat(path)
	if err != nil || info.Size() != 0 || !info.Mode().IsRegular() {
		return false
	}
	var pathFS, namespaceFS unix.Statfs_t
	return unix.Statfs(path, &pathFS) == nil && unix.Statfs(ofThread, &namespaceFS) == nil && pathFS.Type == namespaceFS.Type
}

// Set sets a value below /proc/sys in the calling thread's namespace and reports whether that has changed
// it. Keys that the kernel does not have are ignored, since the feature is missing too.
func Set(key, value string) (changed bool, err error) {
	path := "/proc/sys/" + key
	have, err := os.ReadFile(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return false, nil
	case err == nil && slices.Equal(strings.Fields(string(have)), strings.Fields(value)):
		return false, nil
	}
	if err := os.WriteFile(path, []byte(value), 0); err != nil {
		return false, err
	}
	return true, nil
}

// SetAll calls Set for several values in ns and returns the keys that have changed. It stops at the first
// error.
func SetAll(ns netns.NsHandle, values map[string]string) (changed []string, err error) {
	err = Do(ns, func() error {
		for _, key := range slices.Sorted(maps.Keys(values)) {
			didChange, err := Set(key, values[key])
			if err != nil {
				return err
			}
			if didChange {
				changed = append(changed, key)
			}
		}
		return nil
	})
	return changed, err
}
