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
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// command is one run of restic.
type command struct {
	cpu    *time.Duration // gets the CPU time of the run; may be nil
	args   []string
	env    []string
	dir    string
	write  func(io.Writer) error // writes its standard input; may be nil
	stdout io.Writer
	// timeout limits a command for which a user waits. Such a command does not wait for a target to recover, and keeps
	// the daemon's share of the CPU. If timeout is zero, the command runs for as long as it makes progress.
	timeout time.Duration
	// patient means that restic may read and write little for long, as when it waits for the reader of its output.
	patient bool
}

const (
	// stallTimeout is how long restic may read and write nothing. patientTimeout is for when it waits for another program.
	stallTimeout   = 3 * time.Minute
	patientTimeout = 30 * time.Minute
	// s3StallTimeout replaces stallTimeout for S3, and outlasts s3Attempts.
	s3StallTimeout = 10 * time.Minute
	// endTimeout is how long it may take to remove its lock when it is interrupted.
	endTimeout = 5 * time.Second
)

// How often one request may fail. restic doubles its pause from a second to a minute, so these take about 3 seconds,
// 30 seconds and 6 minutes. S3 gets the longest, since its providers throttle clients and expect them to come back.
const (
	shortAttempts = 3
	attempts      = 6
	s3Attempts    = 12
)

// limits returns how often a request of a command may fail, and how long the command may make no progress.
func (r *Repo) limits(c command) (failures int, stall time.Duration) {
	failures, stall = attempts, stallTimeout
	if c.timeout > 0 {
		failures = shortAttempts
	} else if isS3(&r.TargetAccess) {
		failures, stall = s3Attempts, s3StallTimeout
	}
	if c.patient || c.write != nil {
		stall = patientTimeout
	}
	return failures, stall
}

func (r *Repo) run(ctx context.Context, c command) error {
	if r.runner.Substitute != nil {
		return r.runner.Substitute(ctx, r.Repository, c.args, c.write, c.stdout)
	}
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
	if c.timeout > 0 {
		defer time.AfterFunc(c.timeout, func() { cancel(fmt.Errorf("the target has not answered within %s", c.timeout)) }).Stop()
	}
	failures, stall := r.limits(c)
	log := &errorLog{limit: failures, giveUp: cancel, retries: map[string]int{}}
	cmd := exec.CommandContext(ctx, program, append(args, c.args...)...)
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr = append(env, c.env...), c.dir, c.stdout, &lines{each: log.add}
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, endTimeout
	err = r.runner.execute(ctx, cancel, cmd, c, stall)
	if state := cmd.ProcessState; state != nil && c.cpu != nil {
		*c.cpu = state.UserTime() + state.SystemTime()
	}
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
	failure := &Error{
		Code: exit.ExitCode(), Text: "restic: " + r.redact(cmp.Or(log.text(), exit.Error())), unreachable: r.redact(log.unreachable),
	}
	if text := sshError(dir); text != "" && failure.Code == 1 {
		failure.Text = text
	}
	return failure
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
func (r *Runner) execute(ctx context.Context, cancel context.CancelCauseFunc, cmd *exec.Cmd, c command, stall time.Duration) (err error) {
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
	// Services come first. restic has inherited the daemon's protection from the OOM killer, which would kill a
	// database in its place. These fail only if restic has ended.
	pid := cmd.Process.Pid
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(cluster.OOMScoreExpendable)), 0)
	_ = unix.Setpriority(unix.PRIO_PGRP, pid, 10)
	if r.Background != nil && c.timeout == 0 {
		r.Background(pid)
	}
	go watchProgress(ctx, cancel, pid, stall)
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
		if poll.Sleep(ctx, limit) != nil {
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

	unreachable string // see Error
}

var (
	// requestFailed matches the last failure of a request, and a file that was wrong only when it was first read.
	requestFailed = regexp.MustCompile(`^(?:(?:Load|List|Stat)\(.*?\) failed:|check successful on second attempt, original error) (.*)`)
	// badFile matches the answers of a working target about a file that is missing or truncated.
	badFile = regexp.MustCompile(`does not exist|no such file|too.short|range is not satisfiable`)
	// badCredentials matches the failures that waiting does not end.
	badCredentials = regexp.MustCompile(`(?i)signature|access ?key|x509:`)
)

func (l *errorLog) add(line []byte) {
	var message struct {
		Message string
		Error   struct{ Message string }
	}
	text := strings.TrimPrefix(string(line), cheapKeyNotice)
	if json.Unmarshal([]byte(text), &message) == nil {
		text = cmp.Or(message.Message, message.Error.Message)
	}
	text = strings.Join(strings.Fields(strings.TrimPrefix(text, "Fatal: ")), " ")
	if m := requestFailed.FindStringSubmatch(text); m != nil && !badFile.MatchString(m[1]) {
		l.unreachable = cmp.Or(l.unreachable, m[1])
	}
	if request, _, found := strings.Cut(text, " operation successful after "); found {
		delete(l.retries, request)
	} else if request, rest, found := strings.Cut(text, " returned error, retrying after "); found {
		_, l.retried, _ = strings.Cut(rest, ": ")
		if strings.Contains(l.retried, "specified bucket does not exist") { // `restic init` creates the bucket
			l.giveUp(&Error{Code: CodeNoRepository, Text: "there is no repository"})
		}
		limit := l.limit
		if badCredentials.MatchString(l.retried) {
			limit = shortAttempts
		}
		if l.retries[request]++; l.retries[request] >= limit || len(l.retries) > 10_000 {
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
