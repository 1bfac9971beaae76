// Package filestest makes each operation that changes a file fail once, for tests of packages that store data
// on disk.
package filestest

import (
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// EachOnce calls try repeatedly. In the nth run, the nth operation inside of faulty that changes a file below
// dir fails, until a run has no operation left to fail. Reads never fail. try must set up its own state, run the
// code under test inside of faulty, and check the result.
func EachOnce(t *testing.T, dir string, try func(t *testing.T, faulty func(func()))) {
	t.Helper()
	for nth := int64(1); ; nth++ {
		var calls atomic.Int64
		var failed string
		faulty := func(do func()) {
			defer faultfs.Fail(func(op, path string) error {
				if !strings.HasPrefix(path, dir) || calls.Add(1) != nth {
					return nil
				}
				failed = fmt.Sprintf("%s %s", op, strings.TrimPrefix(path, dir))
				return fmt.Errorf("%s: %w", failed, syscall.ENOSPC)
			})()
			do()
		}
		t.Run(fmt.Sprint(nth), func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Logf("the call that failed: %s", failed)
				}
			}()
			try(t, faulty)
		})
		if failed == "" || t.Failed() {
			if nth == 1 && failed == "" {
				t.Error("no file below " + dir + " was changed")
			}
			return
		}
	}
}
