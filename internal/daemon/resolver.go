package daemon

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/skep-dev/skep/internal/node/runtime/fdstore"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// resolverSockets returns the store that keeps the sockets of containers' resolvers open between two daemons.
// Its holder is the shim's program, which is small.
func (r *components) resolverSockets(c *Config) *fdstore.Store {
	const about = "DNS queries of containers"
	return fdstore.Open(fdstore.Config{
		Dir: filepath.Join(c.ExecRoot, "fdstore"),
		Start: func(listener *os.File) error {
			cmd := exec.Command(r.engine.Programs().Shim, "-hold")
			cmd.Dir, cmd.ExtraFiles = "/", []*os.File{listener}
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // it gets no signals from the daemon's terminal
			if err := cmd.Start(); err != nil {
				return err
			}
			go func() { _ = cmd.Wait() }() // the store notices its end
			return nil
		},
		Report: func(err error) {
			if err == nil {
				r.health.Clear(health.ResolverRestart, about)
			} else {
				r.health.Set(health.ResolverRestart, about, err.Error())
			}
		},
	})
}
