package transfer

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/engine/rootfs"
)

// trees are the directories of a pass. Either may be empty.
type trees struct {
	source, dest string
	// simulated means that the pass has no thread of its own, and so cannot read extended attributes by name.
	simulated bool
}

// within calls do in a view that has only the trees, with their paths there. It returns the CPU time of do.
func (t trees) within(point string, do func(trees) error) (cpu time.Duration, _ error) {
	if point == "" {
		t.simulated = true
		return 0, do(t)
	}

	inView := trees{source: "/source", dest: "/dest"}
	var binds []rootfs.Bind
	if t.dest != "" {
		binds = append(binds, rootfs.Bind{Source: t.dest, Target: inView.dest, NonRecursive: true})
	}
	if t.source != "" {
		binds = append(binds, rootfs.Bind{Source: t.source, Target: inView.source, ReadOnly: true})
	}

	err := rootfs.Within(point, func() error {
		began := threadTime()
		defer func() { cpu = threadTime() - began }()

		return do(inView)
	}, binds...)

	return cpu, err
}

func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // Linux always has this clock

	return time.Duration(t.Nano())
}
