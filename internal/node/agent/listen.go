package agent

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/limit/poll"
)

const (
	// listenWait is how long a task without a health check may take to listen on the TCP ports that its
	// service publishes. After that, it counts as running anyway.
	listenWait = 2 * time.Second
	// acceptWait is how long a stop waits for the task to accept pending connections.
	acceptWait = time.Second
)

// awaitListener waits until the container's process listens on the ports, listenWait has passed, or its
// sockets cannot be read. A process starts well before it listens, so the first connections to a new task
// would otherwise be refused.
func awaitListener(ctx context.Context, pid int, ports []uint32) {
	if len(ports) == 0 || pid <= 0 {
		return
	}
	await(ctx, listenWait, func() bool {
		open, err := listening(pid)
		return err != nil || !slices.ContainsFunc(ports, func(p uint32) bool { _, is := open[p]; return !is })
	})
}

// awaitAccepted waits until the container's accept queues are empty, acceptWait has passed, or its sockets
// cannot be read. Most processes close their listeners on the stop signal, and the kernel then resets the
// queued connections.
func awaitAccepted(ctx context.Context, pid int) {
	if pid <= 0 {
		return
	}
	await(ctx, acceptWait, func() bool {
		open, err := listening(pid)
		return err != nil || !slices.ContainsFunc(slices.Collect(maps.Values(open)), func(waiting int) bool { return waiting > 0 })
	})
}

// await polls done until it returns true or the timeout has passed.
func await(ctx context.Context, timeout time.Duration, done func() bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = poll.Until(ctx, 5*time.Millisecond, func() (bool, error) { return done(), nil })
}

// Columns and states in /proc/net/tcp; see proc(5).
const (
	colLocal, colState, colQueues, colRetransmits, colInode = 1, 3, 4, 6, 9

	stateListen, stateSynReceived = "0A", "03"
)

// listening returns the listening TCP ports in a process's network namespace, each with the number of
// connections that are not accepted yet.
func listening(pid int) (map[uint32]int, error) {
	open := map[uint32]int{}
	err := eachSocket(pid, func(port uint32, cols []string) bool {
		switch cols[colState] {
		case stateListen:
			_, hex, _ := strings.Cut(cols[colQueues], ":") // tx_queue:rx_queue; a listener's rx_queue is its accept queue
			waiting, _ := strconv.ParseUint(hex, 16, 31)
			open[port] += int(waiting)
		case stateSynReceived: // count a handshake in progress, unless it was retransmitted: that client may never answer
			if strings.Trim(cols[colRetransmits], "0") == "" {
				open[port]++
			}
		}
		return true
	})
	return open, err
}

// eachSocket calls visit with the local port and the columns of each TCP socket in a process's network namespace.
// If visit returns false, the rest of that address family is skipped.
func eachSocket(pid int, visit func(port uint32, cols []string) bool) error {
	for _, table := range []string{"tcp", "tcp6"} {
		f, err := os.Open(fmt.Sprintf("/proc/%d/net/%s", pid, table))
		if os.IsNotExist(err) && table == "tcp6" {
			continue // a kernel without IPv6
		}
		if err != nil {
			return err
		}
		sc := bufio.NewScanner(f)
		for sc.Scan() {
			cols := strings.Fields(sc.Text())
			if len(cols) <= colInode {
				continue
			}
			_, hex, _ := strings.Cut(cols[colLocal], ":")
			port, err := strconv.ParseUint(hex, 16, 16)
			if err == nil && !visit(uint32(port), cols) { // the header has no port
				break
			}
		}
		f.Close()
		if err := sc.Err(); err != nil {
			return err
		}
	}
	return nil
}
