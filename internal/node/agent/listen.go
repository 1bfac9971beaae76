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
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// listening returns the listening TCP ports in a process's network namespace, each with the number of
// connections that are not accepted yet. See /proc/net/tcp in proc(5).
func listening(pid int) (map[uint32]int, error) {
	open := map[uint32]int{}
	for _, table := range []string{"tcp", "tcp6"} {
		f, err := os.Open(fmt.Sprintf("/proc/%d/net/%s", pid, table))
		if os.IsNotExist(err) && table == "tcp6" {
			continue // a kernel without IPv6
		}
		if err != nil {
			return nil, err
		}
		sc := bufio.NewScanner(f)
		for sc.Scan() {
			const local, state, queues, retransmits = 1, 3, 4, 6
			cols := strings.Fields(sc.Text())
			if len(cols) <= retransmits {
				continue
			}
			_, hex, _ := strings.Cut(cols[local], ":")
			port, err := strconv.ParseUint(hex, 16, 16)
			if err != nil {
				continue // the header
			}
			switch cols[state] {
			case "0A": // LISTEN
				_, hex, _ = strings.Cut(cols[queues], ":")
				waiting, _ := strconv.ParseUint(hex, 16, 31)
				open[uint32(port)] += int(waiting)
			case "03": // SYN_RECV; after a retransmission, the client may never answer
				if strings.Trim(cols[retransmits], "0") == "" {
					open[uint32(port)]++
				}
			}
		}
		f.Close()
		if err := sc.Err(); err != nil {
			return nil, err
		}
	}
	return open, nil
}
