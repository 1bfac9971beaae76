package stopsignal

import (
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/specs/shellargs"
)

// maxFile limits what is read of a file in /proc.
const maxFile = 16 << 10

// process is a process of a container. Its pidfd cannot come to mean another one, as its PID can.
type process struct {
	pid, pidfd int
	facts
}

func (p *process) close() { _ = unix.Close(p.pidfd) }

func (p *process) send(signal syscall.Signal) {
	_ = unix.PidfdSendSignal(p.pidfd, signal, nil, 0) // it may have exited
}

func (p *process) hasExited() bool {
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(p.pidfd), Events: unix.POLLIN}}, 0)
	return err == nil && ready > 0
}

// facts is what /proc says about a process. The container can forge them, so they only choose among its own processes.
type facts struct {
	parent  int
	args    []string
	handled uint64 // the mask of the signals that it catches or ignores
	// input and output name the pipes of its standard streams. They are empty for other files.
	input, output string
}

// read returns the facts of a process. They are zero if it has exited.
func read(pid int) (f facts) {
	dir := fmt.Sprintf("/proc/%d/", pid)
	f.args = strings.Split(strings.TrimRight(content(dir+"cmdline"), "\x00"), "\x00")
	f.input, f.output = pipeName(dir+"fd/0"), pipeName(dir+"fd/1")

	for line := range strings.Lines(content(dir + "status")) {
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), ":\t"); name {
		case "PPid":
			f.parent, _ = strconv.Atoi(value)
		case "SigCgt", "SigIgn":
			mask, _ := strconv.ParseUint(value, 16, 64)
			f.handled |= mask
		}
	}

	return f
}

func content(name string) string {
	file, err := os.Open(name)
	if err != nil {
		return ""
	}
	defer file.Close()

	data, _ := io.ReadAll(io.LimitReader(file, maxFile))
	return string(data)
}

func pipeName(link string) string {
	if target, _ := os.Readlink(link); strings.HasPrefix(target, "pipe:") {
		return target
	}

	return ""
}

// withholds reports whether the process is a shell without a trap for a signal. first means that it is the container's
// first process.
func (f facts) withholds(signal syscall.Signal, first bool) bool {
	call, isShell := shellargs.Parse(f.args)
	if !isShell {
		return false
	}

	// An entrypoint script has the container's command as its arguments. It may be setting up a database, and is left to
	// finish that within the grace period.
	isEntrypoint := first && !call.Inline && len(call.Operands) > 1
	if isEntrypoint {
		return false
	}

	// Shells catch or ignore these two of their own accord, so only the script tells whether they have a trap.
	isKeyboardSignal := signal == syscall.SIGINT || signal == syscall.SIGQUIT
	if isKeyboardSignal && call.Inline && !strings.Contains(strings.Join(call.Operands, " "), "trap") {
		return true
	}

	return f.handled&(1<<(signal-1)) == 0
}

// launchers are the programs that start a command, forward signals to it, and end with it.
var launchers = []string{"docker-init", "tini", "tini-static", "dumb-init", "catatonit", "npm", "npx", "pnpm", "yarn"}

func (f facts) isLauncher() bool {
	program, _, _ := strings.Cut(f.args[0], " ") // npm changes its arguments to one, such as "npm start"
	if path.Base(program) == "node" && len(f.args) > 1 {
		program = f.args[1]
	}

	name := path.Base(program)
	return slices.Contains(launchers, strings.TrimSuffix(name, path.Ext(name)))
}
