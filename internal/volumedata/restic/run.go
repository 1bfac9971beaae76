package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// command is one run of restic.
type command struct {
	args   []string
	env    []string
	dir    string
	write  func(io.Writer) error // writes its standard input; may be nil
	stdout io.Writer
	// retries is how often a request may fail. If it is zero, restic retries for about a minute.
	retries int
	// patient means that restic may have to wait for the reader of its output.
	patient bool
}

const (
	// stallTimeout is how long restic may read and write nothing. patientTimeout is for when it waits for another program.
	stallTimeout   = 3 * time.Minute
	patientTimeout = 30 * time.Minute
	// endTimeout is how long it may take to remove its lock when it is interrupted.
	endTimeout = 5 * time.Second
)

func (r *Repo) run(ctx context.Context, c command) error {
	program, err := r.runner.Program()
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(r.runner.RunDir, 0o700), os.MkdirAll(r.runner.CacheDir, 0o700)); err != nil {
		return err
	}
	r.runner.mendCaches()
	dir, err := os.MkdirTemp(r.runner.RunDir, "")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	args, env, err := r.access(dir)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	log := &errorLog{limit: cmp.Or(c.retries, 6), giveUp: cancel, retries: map[string]int{}}
	cmd := exec.CommandContext(ctx, program, append(args, c.args...)...)
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr = append(env, c.env...), c.dir, c.stdout, &lines{each: log.add}
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, endTimeout
	err = execute(ctx, cancel, cmd, c)
	r.learnHostKey(dir)
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch cause := context.Cause(ctx); {
	case err == nil:
		return nil
	case cause != nil && log.retried != "":
		return fmt.Errorf("%w: %s", cause, r.redact(log.retried))
	case cause != nil:
		return cause
	case !exited:
		return fmt.Errorf("restic: %w", err)
	}
	if text := sshError(dir); text != "" && exit.ExitCode() == 1 {
		return &Error{exit.ExitCode(), text}
	}
	return &Error{exit.ExitCode(), "restic: " + r.redact(cmp.Or(log.text(), exit.Error()))}
}

// mendCaches deletes the version files that a power cut or a full disk has left without a number, since restic refuses to
// run with one. It verifies all other files of a cache itself.
func (r *Runner) mendCaches() {
	caches, _ := os.ReadDir(r.CacheDir)
	for _, cache := range caches {
		path := filepath.Join(r.CacheDir, cache.Name(), "version")
		text, _ := os.ReadFile(path)
		if _, err := strconv.Atoi(string(text)); err != nil {
			_ = os.Remove(path) // restic reports it if it stays
		}
	}
}

// execute runs restic until it ends. It closes restic's standard input only if c.write succeeds, and otherwise
// interrupts restic, which would store a truncated input as complete.
func execute(ctx context.Context, cancel context.CancelCauseFunc, cmd *exec.Cmd, c command) (err error) {
	var stdin io.WriteCloser
	if c.write != nil {
		if stdin, err = cmd.StdinPipe(); err != nil {
			return err
		}
	}
	runtime.LockOSThread() // Pdeathsig is sent when the thread that started the process ends
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	_ = unix.Setpriority(unix.PRIO_PGRP, cmd.Process.Pid, 10) // nice 10, so that services get the CPU first
	limit := stallTimeout
	if c.patient || c.write != nil {
		limit = patientTimeout
	}
	go watchProgress(ctx, cancel, cmd.Process.Pid, limit)
	if c.write != nil {
		go func() { // ends with the pipe
			in := &input{to: stdin}
			if err := c.write(in); err == nil {
				stdin.Close()
			} else if !in.broken { // otherwise restic has failed first, and has the reason
				cancel(err)
			}
		}()
	}
	return cmd.Wait()
}

// input notes whether restic has stopped reading.
type input struct {
	to     io.Writer
	broken bool
}

func (in *input) Write(p []byte) (int, error) {
	n, err := in.to.Write(p)
	in.broken = in.broken || err != nil
	return n, err
}

// watchProgress cancels a process that has read and written hardly anything for limit.
func watchProgress(ctx context.Context, cancel context.CancelCauseFunc, pid int, limit time.Duration) {
	for last := int64(0); ; {
		select {
		case <-time.After(limit):
		case <-ctx.Done():
			return
		}
		var read, written int64
		counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		if _, scanErr := fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &read, &written); err != nil || scanErr != nil {
			return // the kernel has no I/O accounting, or the process has ended
		}
		if read+written-last < 256<<10 {
			cancel(fmt.Errorf("restic has made no progress for %s", limit))
		}
		last = read + written
	}
}

// redact removes the credentials from a message.
func (r *Repo) redact(text string) string {
	for _, secret := range []string{r.SecretKey, r.AccessKey, r.Password} {
		if len(secret) >= 8 { // a shorter one may be a part of other words
			text = strings.ReplaceAll(text, secret, "***")
		}
	}
	return text
}

// errorLog reads restic's standard error.
type errorLog struct {
	first   []string       // the first two distinct messages
	last    string         // the last message after those
	retried string         // why the last request that restic repeats has failed
	retries map[string]int // failures by request
	limit   int            // failures of one request at which giveUp is called
	giveUp  context.CancelCauseFunc
}

func (l *errorLog) add(line []byte) {
	var message struct {
		Message string
		Error   struct{ Message string }
	}
	text := string(line)
	if json.Unmarshal(line, &message) == nil {
		text = cmp.Or(message.Message, message.Error.Message)
	}
	text = strings.Join(strings.Fields(strings.TrimPrefix(text, "Fatal: ")), " ")
	if request, rest, found := strings.Cut(text, " returned error, retrying after "); found {
		_, l.retried, _ = strings.Cut(rest, ": ")
		if strings.Contains(l.retried, "specified bucket does not exist") { // `restic init` creates the bucket
			l.giveUp(&Error{CodeNoRepository, "there is no repository"})
		}
		if l.retries[request]++; l.retries[request] >= l.limit || len(l.retries) > 10_000 {
			l.giveUp(errors.New("the target keeps failing"))
		}
	} else if text != "" && !slices.Contains(l.first, text) {
		if l.last = text; len(l.first) < 2 {
			l.first, l.last = append(l.first, text), ""
		}
	}
}

// text returns the first two messages, which have the cause, and the last.
func (l *errorLog) text() string {
	return strings.TrimSuffix(strings.Join(append(l.first, l.last), "; "), "; ")
}

// lines passes on each line that is written, and the beginning of a very long one.
type lines struct {
	each func([]byte)
	line []byte
}

func (l *lines) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		l.line = append(l.line, part[:min(len(part), max(0, 16<<10-len(l.line)))]...)
		if part[len(part)-1] == '\n' {
			l.each(l.line)
			l.line = l.line[:0]
		}
	}
	return len(p), nil
}

// Tail keeps the last Limit bytes that are written.
type Tail struct {
	Limit int
	Data  []byte
}

func (t *Tail) Write(p []byte) (int, error) {
	t.Data = append(t.Data, p...)
	t.Data = t.Data[max(0, len(t.Data)-t.Limit):]
	return len(p), nil
}
