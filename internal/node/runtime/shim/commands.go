package shim

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/process"
	"github.com/containerd/containerd/v2/pkg/sys/reaper"
	runc "github.com/containerd/go-runc"
	"golang.org/x/sys/unix"
)

// commands runs runc for containerd's task service. Each runc command executes a 9 MB program, so `runc start`
// is implemented here where possible.
type commands struct {
	*reaper.Monitor
	runc string // the embedded runc; commands of other runtimes are not changed
}

// newCommands returns the commands of a shim. The embedded runc is in the shim's directory.
func newCommands() (*commands, error) {
	self, err := os.Executable()
	return &commands{reaper.Default, filepath.Join(filepath.Dir(self), "runc")}, err
}

// shortLivedEnv is the Go environment for a program that exits within milliseconds: no garbage collection below 64 MB,
// and one thread at a time.
var shortLivedEnv = []string{"GOGC=off", "GOMEMLIMIT=64MiB", "GOMAXPROCS=1"}

// StartLocked implements runc.ProcessMonitor.
func (c *commands) StartLocked(cmd *exec.Cmd) (chan runc.Exit, error) {
	if cmd.Path != c.runc {
		return c.Monitor.StartLocked(cmd)
	}
	if startCreated(cmd.Args) {
		done := make(chan runc.Exit, 1)
		done <- runc.Exit{}
		return done, nil
	}
	cmd.Env = append(cmd.Env, shortLivedEnv...)
	return c.Monitor.StartLocked(cmd)
}

// Wait implements runc.ProcessMonitor.
func (c *commands) Wait(cmd *exec.Cmd, exits chan runc.Exit) (int, error) {
	if cmd.Process == nil { // StartLocked has handled the command without runc
		return (<-exits).Status, nil
	}
	return c.Monitor.Wait(cmd, exits)
}

// startCreated implements `runc start`, if args are such a command: the container's init waits until exec.fifo
// is read, and then executes the container's program. It returns false if runc must be called, which includes
// errors, so that runc reports them.
func startCreated(args []string) bool {
	var root, log string
	for i := 1; i+1 < len(args); i++ {
		switch args[i] {
		case "--root":
			root = args[i+1]
		case "--log":
			log = args[i+1]
		}
	}
	if len(args) < 2 || args[len(args)-2] != "start" || root == "" || log == "" {
		return false
	}
	fifo := filepath.Join(root, args[len(args)-1], "exec.fifo")
	return readFIFO(fifo, filepath.Join(filepath.Dir(log), process.InitPidFile)) == nil
}

// readFIFO reads what the process in pidFile writes to a FIFO, and removes the FIFO. It fails if
// the process ends first.
func readFIFO(fifo, pidFile string) error {
	pid, err := os.ReadFile(pidFile)
	if err != nil {
		return err
	}
	n, err := strconv.Atoi(string(bytes.TrimSpace(pid)))
	if err != nil {
		return err
	}
	pidfd, err := unix.PidfdOpen(n, 0)
	if err != nil {
		return err
	}
	defer unix.Close(pidfd)
	in, err := unix.Open(fifo, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(in)
	wait := []unix.PollFd{{Fd: int32(in), Events: unix.POLLIN}, {Fd: int32(pidfd), Events: unix.POLLIN}}
	for wait[0].Revents == 0 && wait[1].Revents == 0 {
		if _, err := unix.Poll(wait, -1); err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
	}
	if n, err := unix.Read(in, make([]byte, 1)); err != nil || n == 0 {
		return errors.Join(err, os.ErrProcessDone)
	}
	return os.Remove(fifo)
}
