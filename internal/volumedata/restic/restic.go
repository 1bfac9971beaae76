// Package restic runs the program restic on the repositories of backup targets. Nodes store and restore volumes with
// it. Managers create, check and prune the repositories, and store the swarm's state.
package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// Runner runs restic on this host.
type Runner struct {
	// Program returns the path of restic.
	Program func() (string, error)
	// CacheDir has restic's caches, which are encrypted. RunDir has keys while restic runs, and should be in memory.
	CacheDir, RunDir string
	// Substitute runs in place of the program, if it is not nil. Simulations set it.
	Substitute func(ctx context.Context, repo cluster.Repository, args []string, in func(io.Writer) error, out io.Writer) error
	// Background lowers the share of CPU and I/O of a process. It may be nil.
	Background func(pid int)
}

// Repo is a repository.
type Repo struct {
	runner *Runner
	cluster.Repository
}

// Open returns a repository. It does no I/O.
func (r *Runner) Open(repo cluster.Repository) *Repo { return &Repo{r, repo} }

// Exit codes of restic.
const (
	codeIncomplete    = 3
	CodeNoRepository  = 10
	CodeLocked        = 11
	CodeWrongPassword = 12
)

// Error is a failure of restic.
type Error struct {
	Code int
	Text string
	// unreachable is why a request to the target failed for good, unless its file was missing or too short.
	unreachable string
}

func (e *Error) Error() string { return e.Text }

// Code returns the exit code with which restic has failed, or 0.
func Code(err error) int {
	if e, is := errors.AsType[*Error](err); is {
		return e.Code
	}
	return 0
}

const (
	// shortTimeout limits the first contact with a target. restic would retry it for a quarter of an hour.
	shortTimeout = 30 * time.Second
	// initTimeout limits the creation of a repository, which takes over 500 round trips with SFTP.
	initTimeout = 10 * time.Minute
)

// runShort runs a command that needs only a few requests, and fails quickly if the target does.
func (r *Repo) runShort(ctx context.Context, c command) error {
	c.timeout = shortTimeout
	return r.run(ctx, c)
}

// decode runs a command that prints JSON.
func decode[T any](ctx context.Context, run func(context.Context, command) error, c command) (v T, err error) {
	out := &Tail{Limit: 64 << 20}
	c.stdout, c.args = out, append(c.args, "--json", "--quiet")
	runErr := run(ctx, c)
	if err := json.Unmarshal(out.Data, &v); err != nil && runErr == nil {
		return v, fmt.Errorf("the output of restic: %w", err)
	}
	return v, runErr
}

// Init creates the repository.
func (r *Repo) Init(ctx context.Context) error {
	return r.run(ctx, command{args: []string{"init", "-o", "sftp.connections=32"}, timeout: initTimeout, patient: true})
}

// ID returns the id of the repository. It does not wait for a target that fails.
func (r *Repo) ID(ctx context.Context) (string, error) {
	config, err := decode[struct{ ID string }](ctx, r.runShort, command{args: []string{"cat", "config", "--no-lock"}})
	return config.ID, err
}

// host is the host name of all snapshots, so that they stay incremental after a move.
const host = "skep"

// Summary is the result of a backup.
type Summary struct {
	Snapshot string `json:"snapshot_id"`
	Size     int64  `json:"total_bytes_processed"`
	Added    int64  `json:"data_added_packed"`

	CPU time.Duration `json:"-"`
}

// Backup stores directories of dir, which become the top of the snapshot. The snapshot parent says which files need not
// be read. If it is empty or has vanished, the last snapshot with the same tags is used.
func (r *Repo) Backup(ctx context.Context, tags []string, dir string, names []string, parent string) (Summary, error) {
	c := command{args: append([]string{"backup", "--no-scan"}, names...), dir: dir} // no name begins with a dash
	if parent != "" {
		child := c
		child.args = append(slices.Clip(c.args), "--parent="+parent)
		if s, err := r.backup(ctx, tags, child); err == nil || !strings.Contains(err.Error(), "failed to load snapshot") {
			return s, err
		}
	}
	return r.backup(ctx, tags, c)
}

// BackupStream stores what write writes as a file. If write fails, no snapshot is made.
func (r *Repo) BackupStream(ctx context.Context, tags []string, file string, write func(io.Writer) error) (Summary, error) {
	return r.backup(ctx, tags, command{args: []string{"backup", "--stdin", "--stdin-filename", file}, write: write})
}

func (r *Repo) backup(ctx context.Context, tags []string, c command) (Summary, error) {
	c.args = append(c.args, "--host", host, "--group-by", "host,tags")
	for _, tag := range tags {
		c.args = append(c.args, "--tag", tag)
	}
	c.cpu = new(time.Duration)
	s, err := decode[Summary](ctx, r.run, c)
	s.CPU = *c.cpu
	switch {
	case Code(err) == codeIncomplete && s.Snapshot != "": // the snapshot lacks files, and must not pass for a backup later
		return Summary{}, errors.Join(err, r.Forget(ctx, s.Snapshot))
	case err == nil && s.Snapshot == "":
		return s, errors.New("restic has made no snapshot")
	}
	return s, err
}

// Restore writes directories at the top of a snapshot into dir, and reads them again to verify them. It calls progress
// with the bytes so far. It takes no lock, so that it works with a full target.
func (r *Repo) Restore(ctx context.Context, snapshot string, names []string, dir string, progress func(int64)) error {
	c := command{args: []string{"restore", snapshot, "--target", dir, "--sparse", "--verify", "--no-lock", "--json"}}
	c.env = []string{"RESTIC_PROGRESS_FPS=4"}
	for _, name := range names {
		c.args = append(c.args, "--include", "/"+name)
	}
	c.stdout = &lines{each: func(line []byte) {
		var status struct {
			Bytes int64 `json:"bytes_restored"`
		}
		if json.Unmarshal(line, &status) == nil && status.Bytes > 0 {
			progress(status.Bytes)
		}
	}}
	return r.run(ctx, c)
}

// Dump writes a file of a snapshot.
func (r *Repo) Dump(ctx context.Context, snapshot, file string, w io.Writer) error {
	return r.run(ctx, command{args: []string{"dump", snapshot, "/" + file, "--no-lock", "--quiet"}, stdout: w, patient: true})
}

// Snapshot is an entry of Snapshots.
type Snapshot struct {
	ID      string
	Time    time.Time
	Tags    []string
	Summary Summary
}

// Tag returns the values of the tags KEY=VALUE.
func (s *Snapshot) Tag(key string) (values []string) {
	for _, tag := range s.Tags {
		if value, found := strings.CutPrefix(tag, key+"="); found {
			values = append(values, value)
		}
	}
	return values
}

// Snapshots lists the snapshots, the oldest first.
func (r *Repo) Snapshots(ctx context.Context) ([]Snapshot, error) {
	all, err := decode[[]Snapshot](ctx, r.run, command{args: []string{"snapshots", "--no-lock"}})
	slices.SortFunc(all, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	return all, err
}

// Forget removes snapshots. Their data stays until Prune.
func (r *Repo) Forget(ctx context.Context, snapshots ...string) error {
	return r.run(ctx, command{args: append([]string{"forget", "--quiet"}, snapshots...)})
}

// Prune deletes the data that no snapshot has.
func (r *Repo) Prune(ctx context.Context) error {
	return r.run(ctx, command{args: []string{"prune", "--quiet"}})
}

// ErrDamaged is the error of a check that has found damage.
var ErrDamaged = errors.New("the repository is damaged")

// Check checks the structure of the repository, and reads a random part of the data. restic reports a file that it
// cannot fetch like a damaged one, so such a check is repeated once, and its error is not ErrDamaged.
func (r *Repo) Check(ctx context.Context, percent int) error {
	args := []string{"check", "--quiet", "--no-lock"}
	if percent > 0 {
		args = append(args, fmt.Sprintf("--read-data-subset=%d%%", percent))
	}
	err := r.run(ctx, command{args: args})
	if unreachable(err) != "" {
		err = r.run(ctx, command{args: args})
	}
	if cause := unreachable(err); cause != "" {
		return fmt.Errorf("the repository could not be read (%.200s): check the connection to the target and its permissions", cause)
	}
	if err != nil && strings.Contains(err.Error(), "repository contains errors") {
		cause, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "restic: "), "; ")
		return fmt.Errorf("%w (%.200s)", ErrDamaged, cause)
	}
	return err
}

// unreachable returns why restic could not fetch a file from the target, or "".
func unreachable(err error) string {
	if e, is := errors.AsType[*Error](err); is {
		return e.unreachable
	}
	return ""
}

// Unlock removes the locks that have not been renewed for half an hour, or every lock if all is set.
func (r *Repo) Unlock(ctx context.Context, all bool) error {
	return r.run(ctx, command{args: []string{"unlock", "--remove-all=" + strconv.FormatBool(all)}})
}
