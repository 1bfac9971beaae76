package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/coreos/go-systemd/v22/dbus"

	"github.com/skep-dev/skep/internal/node/plugin"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// haltFile is a file below the exec root. Init systems other than systemd, and package machine,
// create it before they stop the daemon because the host is shutting down.
const haltFile = "host-goes-down"

// haltWithin returns how long a shutdown of the host waits for containers. As in dockerd, a short
// setting does not reduce the containers' own stop timeouts. systemd's default timeout for services
// is 90 s.
func (c *Config) haltWithin() time.Duration {
	const minSeconds, maxSeconds = 75, 24 * 60 * 60
	s := c.ShutdownTimeout
	if s < 0 {
		s = maxSeconds
	}
	return time.Duration(min(max(s, minSeconds), maxSeconds)) * time.Second
}

// jobTimeout is systemd's default timeout for a shutdown. After that, it forces the reboot or
// power-off.
const jobTimeout = 30 * time.Minute

// warnOfJobTimeout warns if the host may power off before its containers have stopped.
func warnOfJobTimeout(within time.Duration, log *slog.Logger) {
	// The directory exists only on a host that runs systemd; see sd_booted(3).
	if _, err := os.Stat("/run/systemd/system"); err != nil || within <= jobTimeout {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	conn, err := dbus.NewSystemdConnectionContext(ctx)
	if err != nil {
		log.Warn("systemd does not say how long a shutdown may take", "err", err)
		return
	}
	defer conn.Close()
	for _, target := range []string{"reboot.target", "poweroff.target"} {
		p, err := conn.GetUnitPropertyContext(ctx, target, "JobTimeoutUSec")
		if err != nil {
			log.Warn("systemd does not say how long a shutdown may take", "target", target, "err", err)
			continue
		}
		usec, _ := p.Value.Value().(uint64)
		// systemd reports "no timeout" as the largest uint64, which min keeps from overflowing, or as 0.
		if timeout := time.Duration(min(usec, math.MaxInt64/1000)) * time.Microsecond; timeout > 0 && timeout < within {
			log.Warn("systemd ends the host before containers have had their time to end: raise JobTimeoutSec of the target, or lower --shutdown-timeout",
				"target", target, "after", timeout, "shutdown-timeout", within)
		}
	}
}

// halt stops the containers if the host is shutting down. Before that, the swarm removes them from
// load balancing. If only the daemon stops, containers keep running. endSwarm stops the node's part
// in the swarm.
func halt(c *Config, r *components, node *membership.Node, endSwarm func(), log *slog.Logger) {
	defer endSwarm()
	if !hostGoesDown(c.ExecRoot, log) {
		log.Info("daemon is shutting down; containers keep running")
		return
	}
	within := c.haltWithin()
	log.Info("the host is shutting down: containers are stopped", "within", within)
	if _, err := systemd.SdNotify(false, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (within+plugin.StopTimeout+10*time.Second).Microseconds())); err != nil {
		log.Warn("cannot notify systemd", "err", err)
	}
	node.Halt(context.Background())
	endSwarm()
	r.engine.Halt(within)
	r.plugins.Halt() // last, since containers need them until they have stopped
}

// hostGoesDown reports whether the host is shutting down, according to haltFile or to systemd.
func hostGoesDown(execRoot string, log *slog.Logger) bool {
	if _, err := os.Stat(filepath.Join(execRoot, haltFile)); err == nil {
		return true
	}
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false // another init system runs
	}
	state, err := systemState()
	if err != nil {
		log.Warn("systemd does not say whether the host is shutting down; containers keep running", "err", err)
	}
	return state == "stopping"
}

// systemState returns the output of `systemctl is-system-running`.
func systemState() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	conn, err := dbus.NewSystemdConnectionContext(ctx)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	p, err := conn.SystemStateContext(ctx)
	if err != nil {
		return "", err
	}
	return strings.Trim(p.Value.String(), `"`), nil
}
