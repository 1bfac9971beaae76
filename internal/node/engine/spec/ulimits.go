package spec

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// rlimitOf maps a ulimit's name to its resource.
var rlimitOf = map[string]int{
	"as": unix.RLIMIT_AS, "core": unix.RLIMIT_CORE, "cpu": unix.RLIMIT_CPU, "data": unix.RLIMIT_DATA,
	"fsize": unix.RLIMIT_FSIZE, "locks": unix.RLIMIT_LOCKS, "memlock": unix.RLIMIT_MEMLOCK,
	"msgqueue": unix.RLIMIT_MSGQUEUE, "nice": unix.RLIMIT_NICE, "nofile": unix.RLIMIT_NOFILE,
	"nproc": unix.RLIMIT_NPROC, "rss": unix.RLIMIT_RSS, "rtprio": unix.RLIMIT_RTPRIO,
	"rttime": unix.RLIMIT_RTTIME, "sigpending": unix.RLIMIT_SIGPENDING, "stack": unix.RLIMIT_STACK,
}

// clampLimit reduces a limit to the daemon's own if the daemon cannot raise it.
func (d Daemon) clampLimit(name string, soft, hard uint64) (newSoft, newHard uint64, clamped bool, err error) {
	res, ok := rlimitOf[name]
	if !ok {
		return 0, 0, false, fmt.Errorf("invalid ulimit type: %s", name)
	}
	var daemonLimit unix.Rlimit
	if err := unix.Getrlimit(res, &daemonLimit); err != nil {
		return 0, 0, false, err
	}
	// With CAP_SYS_RESOURCE any limit but nofile can be raised. Up to the daemon's hard limit, no privilege is needed.
	if d.Host.RaisesLimits() && name != "nofile" || hard <= daemonLimit.Max {
		return soft, hard, false, nil
	}
	if d.Host.RaisesLimits() {
		// The kernel's maximum of open files applies even to processes that can raise limits.
		if data, err := os.ReadFile("/proc/sys/fs/nr_open"); err == nil {
			if n, err := strconv.ParseUint(strings.TrimSpace(string(data)), 10, 64); err == nil && hard <= n {
				return soft, hard, false, nil
			} else if err == nil {
				return min(soft, n), n, true, nil
			}
		}
	}
	return min(soft, daemonLimit.Max), daemonLimit.Max, true, nil
}
