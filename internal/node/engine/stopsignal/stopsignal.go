// Package stopsignal takes a container's stop signal past shells, which do not forward it. As process 1, a shell without
// a trap ignores the signal. Below an init or npm it dies, and the container ends before its programs have.
package stopsignal

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/limit/poll"
)

const (
	// maxProcesses and maxDepth limit the search. Beyond them, the container's first process gets the signal.
	maxProcesses = 1000
	maxDepth     = 16
	// flushTime is how long a program may read the rest of a pipe whose writers have ended, before it gets the signal.
	flushTime    = time.Second
	exitInterval = 10 * time.Millisecond
)

// Members returns the PIDs in a container's cgroup. Only these processes get signals.
type Members func() map[string]bool

// Relay is the way of one stop signal to the programs below the shells of a container.
type Relay struct {
	signal    syscall.Signal
	members   Members
	first     int
	processes map[int]*process
	shells    []*process // suspended, so that they start no further command
	programs  []*process
}

// Begin suspends the shells between a container's first process and its programs. It returns nil if there is none: the
// first process must then get the signal.
func Begin(members Members, first int, signal syscall.Signal) *Relay {
	if p := read(first); !p.withholds(signal, true) && !p.isLauncher() {
		return nil
	}

	r := &Relay{signal: signal, members: members, first: first, processes: map[int]*process{}}

	// A shell may start a program until it is suspended, so the search is repeated until it finds no new shell.
	for range maxDepth {
		if !r.scan() || !r.passes(r.processes[first], 0) {
			break
		}

		known := len(r.shells)
		r.programs = nil
		r.descend(r.processes[first], 0)
		if len(r.shells) == known {
			return r
		}
	}

	r.resume()
	r.Close()
	return nil
}

// scan updates r.processes, and reports whether it has all processes of the container.
func (r *Relay) scan() bool {
	var opened []*process
	complete := true
	for text := range r.members() {
		pid, _ := strconv.Atoi(text)
		if r.processes[pid] != nil {
			continue
		}
		if len(r.processes)+len(opened) == maxProcesses {
			complete = false
			break
		}

		pidfd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			complete = complete && errors.Is(err, unix.ESRCH)
			continue
		}
		opened = append(opened, &process{pid: pid, pidfd: pidfd})
	}

	// A PID may have gone to a process outside the container before it was opened. If it is still listed, it has not.
	listed := r.members()
	for _, p := range opened {
		if listed[strconv.Itoa(p.pid)] {
			r.processes[p.pid] = p
		} else {
			p.close()
		}
	}

	for pid, p := range r.processes {
		p.facts = read(pid) // it may have executed another program
	}

	return complete && r.processes[r.first] != nil
}

func (r *Relay) children(parent *process) (all []*process) {
	for _, p := range r.processes {
		if p.parent == parent.pid && !p.hasExited() {
			all = append(all, p)
		}
	}

	return all
}

// passes reports whether the signal goes past a process: a shell that withholds it, or a launcher that would forward it
// to one.
func (r *Relay) passes(p *process, depth int) bool {
	if depth == maxDepth {
		return false
	}
	if p.withholds(r.signal, p.pid == r.first) {
		return true
	}

	return p.isLauncher() && slices.ContainsFunc(r.children(p), func(child *process) bool { return r.passes(child, depth+1) })
}

// descend suspends the shells at and below a process, and collects the programs.
func (r *Relay) descend(p *process, depth int) {
	if !r.passes(p, depth) {
		r.programs = append(r.programs, p)
		if slices.Contains(r.shells, p) { // it has become this program, or set a trap, just before it was suspended
			p.send(syscall.SIGCONT)
		}
		return
	}

	if !p.isLauncher() && !slices.Contains(r.shells, p) {
		p.send(syscall.SIGSTOP)
		r.shells = append(r.shells, p)
	}
	for _, child := range r.children(p) {
		r.descend(child, depth+1)
	}
}

// Run signals the programs, a pipeline from left to right, and waits for their exit. The caller must then kill the
// container, whose shells stay suspended. If ctx ends first, they go on.
func (r *Relay) Run(ctx context.Context) error {
	for left := r.programs; len(left) > 0; {
		var writers []*process
		writers, left = splitAtPipes(left)
		for _, p := range writers {
			p.send(r.signal)
		}

		if err := awaitExit(ctx, writers); err != nil {
			r.resume()
			return err
		}

		flush, cancel := context.WithTimeout(ctx, flushTime)
		_ = awaitExit(flush, left) // those that go on get the signal next
		cancel()
	}

	return nil
}

// splitAtPipes separates the programs that read the output of another one from the rest, which is never empty.
func splitAtPipes(programs []*process) (writers, readers []*process) {
	for _, p := range programs {
		feeds := func(other *process) bool { return other != p && p.input != "" && other.output == p.input }
		if slices.ContainsFunc(programs, feeds) {
			readers = append(readers, p)
		} else {
			writers = append(writers, p)
		}
	}

	if len(writers) == 0 {
		return readers, nil
	}

	return writers, readers
}

func awaitExit(ctx context.Context, processes []*process) error {
	for _, p := range processes {
		for !p.hasExited() {
			if err := poll.Sleep(ctx, exitInterval); err != nil {
				return err
			}
		}
	}

	return nil
}

func (r *Relay) resume() {
	for _, shell := range r.shells {
		shell.send(syscall.SIGCONT)
	}
}

// Close releases the handles of the processes.
func (r *Relay) Close() {
	for _, p := range r.processes {
		p.close()
	}
}
