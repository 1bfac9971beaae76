//go:build root

package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/charmbracelet/x/ansi"
	"golang.org/x/sys/unix"
)

// watchInTerminal opens `skep top` in a terminal, scales a service there, and reads its log. Afterwards the
// terminal's settings are restored, even if the command is killed.
func (h *host) watchInTerminal(t *testing.T) {
	t.Helper()
	for _, args := range [][]string{
		{"swarm", "init", "--advertise-addr", "10.78.0.1"},
		{"service", "create", "--detach", "--no-resolve-image", "--name", "shop", "busybox:1", "sh", "-c", "echo open; exec sleep 1000"},
	} {
		if out, err := h.docker(args...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	skep, err := exec.LookPath("skep")
	if err != nil {
		t.Fatal(err)
	}
	screen, tty := openTerminal(t)
	before, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	replicas := func(want string) {
		t.Helper()
		shown := func() string {
			out, _ := h.docker("service", "ls", "--format", "{{.Replicas}}").CombinedOutput()
			return strings.TrimSpace(string(out))
		}
		until(t, want+" tasks run", shown, func() bool { return shown() == want })
	}
	seen := &recorded{}
	go io.Copy(seen, screen) // until the terminal is closed
	for _, end := range []func(*exec.Cmd){
		func(*exec.Cmd) { io.WriteString(screen, "q") },
		func(c *exec.Cmd) { c.Process.Signal(syscall.SIGTERM) },
	} {
		replicas("1/1")
		seen.clear()
		page := h.docker("top")
		page.Path, page.Args[0] = skep, "skep" // docker's command has no page
		page.Stdin, page.Stdout, page.Stderr = tty, tty, tty
		page.Env = append(page.Env, "TERM=xterm-256color", "NO_COLOR=1")
		page.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
		if err := page.Start(); err != nil {
			t.Fatal(err)
		}
		shows := func(text string) {
			t.Helper()
			until(t, "the page shows "+text, seen.text, func() bool { return strings.Contains(seen.text(), text) })
		}
		shows("1/1")
		io.WriteString(screen, "+")
		replicas("2/2")
		io.WriteString(screen, "l")
		shows("| open")
		end(page)
		if err := page.Wait(); err != nil && page.ProcessState.ExitCode() != 128+int(syscall.SIGTERM) {
			t.Errorf("the page ended with %v\n%s", err, seen.text())
		}
		if after, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS); err != nil || *after != *before {
			t.Errorf("the terminal has other settings than before: %+v, %v", after, err)
		}
		if out, err := h.docker("service", "scale", "--detach", "shop=1").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	}
	if out, err := h.docker("swarm", "leave", "--force").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// recorded is what a program has written to a terminal.
type recorded struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (r *recorded) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.buf.Write(p)
}

func (r *recorded) text() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return ansi.Strip(r.buf.String())
}

func (r *recorded) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.buf.Reset()
}

// openTerminal opens a pseudo terminal of 100 columns.
func openTerminal(t *testing.T) (screen, tty *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { screen.Close() })
	if err := unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if tty, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tty.Close() })
	if err := unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 30, Col: 100}); err != nil {
		t.Fatal(err)
	}
	return screen, tty
}
