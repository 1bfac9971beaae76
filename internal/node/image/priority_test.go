package image

import (
	"testing"

	"golang.org/x/sys/unix"
)

// TestUnpackingRunsAtLowPriority also checks that other goroutines keep their priority.
func TestUnpackingRunsAtLowPriority(t *testing.T) {
	niceness := func() int {
		n, err := unix.Getpriority(unix.PRIO_PROCESS, 0) // the kernel returns 20 minus the nice value
		if err != nil {
			t.Fatal(err)
		}
		return 20 - n
	}
	before := niceness()
	if before >= 10 {
		t.Skipf("the test itself runs with niceness %d", before)
	}
	var during int
	if err := atLowPriority(func() error { during = niceness(); return nil }); err != nil {
		t.Fatal(err)
	}
	if during < 10 {
		t.Errorf("niceness %d while unpacking, %d before", during, before)
	}
	for range 100 {
		done := make(chan int)
		go func() { done <- niceness() }()
		if n := <-done; n != before {
			t.Fatalf("another goroutine has niceness %d, not %d", n, before)
		}
	}
}
