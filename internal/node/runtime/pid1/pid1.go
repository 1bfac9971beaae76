// Package pid1 is the init of `--init` for builds of skep that embed no tini and run on a host
// that has none. As tini does, it runs a command in a process group of its own that has the
// terminal, forwards signals to it, reaps orphans and ends with the command's exit code.
// cmd/skep runs it.
package pid1

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// Exit codes of a command that could not be executed; those of a shell.
const (
	exitFailed        = 1
	exitNotExecutable = 126
	exitNotFound      = 127
	exitSignal        = 128 // plus the signal that ended the command
)

// child, as the first argument, marks the process that becomes the command.
const child = "--child"

// Main runs `docker-init -- COMMAND...` and returns the exit code. args are the arguments without
// the program's name.
func Main(args []string) int {
	isChild := len(args) > 0 && args[0] == child
	if isChild {
		args = args[1:]
	}
	if len(args) < 2 || args[0] != "--" {
		fmt.Fprintln(os.Stderr, "docker-init: usage: docker-init -- COMMAND [ARG...]")
		return exitFailed
	}
	if isChild {
		return execute(args[1:])
	}
	return supervise(args)
}

// supervise starts the child and returns its exit code once it has ended.
func supervise(args []string) int {
	signals := make(chan os.Signal, 64)
	signal.Notify(signals)
	// Only the child can take the terminal before the command reads from it, so the child runs this program
	// first.
	pid, err := syscall.ForkExec("/proc/self/exe", append([]string{os.Args[0], child}, args...), &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: true},
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "docker-init:", err)
		return exitFailed
	}
	for s := range signals {
		// The Go runtime sends itself SIGURG, which cannot be distinguished from an external one.
		if s != unix.SIGCHLD && s != unix.SIGURG {
			_ = unix.Kill(pid, s.(syscall.Signal)) // it may have ended
		}
		// Reap after every signal, because a SIGCHLD is dropped while the channel is full.
		if code, ended := reap(pid); ended {
			return code
		}
	}
	return exitFailed // signals is never closed
}

// reap collects all processes that have ended and reports the exit code of pid, if it is one.
func reap(pid int) (code int, ended bool) {
	for {
		var status unix.WaitStatus
		reaped, err := unix.Wait4(-1, &status, unix.WNOHANG, nil)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil || reaped == 0:
			return code, ended
		case reaped == pid && status.Signaled():
			code, ended = exitSignal+int(status.Signal()), true
		case reaped == pid:
			code, ended = status.ExitStatus(), true
		}
	}
}

// execute replaces this process by a command. It returns an exit code if it cannot.
func execute(args []string) int {
	if err := takeTerminal(); err != nil {
		fmt.Fprintln(os.Stderr, "docker-init: terminal:", err)
		return exitFailed
	}
	path, err := exec.LookPath(args[0])
	if err == nil {
		err = unix.Exec(path, args, os.Environ())
	}
	fmt.Fprintf(os.Stderr, "docker-init: exec %s: %v\n", args[0], err)
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return exitNotFound
	case errors.Is(err, fs.ErrPermission):
		return exitNotExecutable
	}
	return exitFailed
}

// takeTerminal makes this process's group the terminal's foreground group, if standard input
// is a terminal.
func takeTerminal() error {
	// The kernel stops a background process that does this, unless the thread blocks SIGTTOU.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var block, before unix.Sigset_t
	block.Val[0] = 1 << (uint(unix.SIGTTOU) - 1)
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &block, &before); err != nil {
		return err
	}
	err := unix.IoctlSetPointerInt(0, unix.TIOCSPGRP, unix.Getpid())
	if errors.Is(err, unix.ENOTTY) || errors.Is(err, unix.ENXIO) || errors.Is(err, unix.EBADF) { // standard input is no terminal, or is closed
		err = nil
	}
	return errors.Join(err, unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil))
}
