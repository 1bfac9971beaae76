// Package logger implements the process that forwards containers' log lines to syslog, journald, fluentd
// or GELF (see collect). A shim starts it when the first of its containers needs it, with a control socket
// as file descriptor 3. It exits after the shim, when the last lines are sent. It is a small program of its
// own (cmd/logger) or, in a build that does not embed that, skep itself (cmd/skep).
package logger

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/runtime/collect"
)

// Main runs a logger and returns its exit code.
func Main() int {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "logger:", err)
		return 1
	}
	return 0
}

func run() error {
	debug.SetGCPercent(40) // trades CPU time for a smaller heap
	// At shutdown, systemd signals all processes. The logger must outlive the containers to send their last
	// lines.
	signal.Ignore(unix.SIGINT, unix.SIGHUP, unix.SIGTERM, unix.SIGPIPE)
	file := os.NewFile(3, "control")
	control, err := net.FileConn(file)
	if err != nil {
		return fmt.Errorf("control: %w", err)
	}
	_ = file.Close()
	conn, ok := control.(*net.UnixConn)
	if !ok {
		return errors.New("file descriptor 3 is not a unix socket")
	}
	return collect.Serve(conn)
}
