package cgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/limit/poll"
)

// freezer returns the file that freezes the cgroup, and the words that freeze and thaw it.
func (g Cgroup) freezer() (file, frozen, thawed string) {
	if g.unified {
		return g.name("", "cgroup.freeze"), "1", "0"
	}
	return g.name("freezer", "freezer.state"), "FROZEN", "THAWED"
}

// Frozen reports whether the cgroup is frozen or about to be.
func (g Cgroup) Frozen() bool {
	file, _, thawed := g.freezer()
	state := bytes.TrimSpace(read(file))
	return len(state) > 0 && string(state) != thawed
}

// Freeze returns when no process of the cgroup runs. A cgroup that does not exist has none.
func (g Cgroup) Freeze(ctx context.Context) error {
	file, frozen, _ := g.freezer()
	for {
		// With cgroup v1, a process that forks meanwhile is only caught by another write.
		if err := os.WriteFile(file, []byte(frozen), 0); errors.Is(err, fs.ErrNotExist) && len(g.Processes()) == 0 {
			return nil
		} else if err != nil {
			return fmt.Errorf("freezing a container: %w", err)
		}
		// Freezing is complete when cgroup.events says so (v2), or when the state has gone from FREEZING to FROZEN
		// (v1).
		if g.unified && bytes.Contains(g.File("", "cgroup.events"), []byte("frozen 1")) || bytes.HasPrefix(read(file), []byte("FROZEN")) {
			return nil
		}
		if err := poll.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
}

// Thaw undoes Freeze.
func (g Cgroup) Thaw() error {
	file, _, thawed := g.freezer()
	if err := os.WriteFile(file, []byte(thawed), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("thawing a container: %w", err)
	}
	return nil
}

// ThawAtExit starts a shell that thaws the cgroups when the calling process ends, however it ends. stop kills the shell
// without thawing.
func ThawAtExit(groups []Cgroup) (stop func(), err error) {
	cmd := exec.Command("/bin/sh", "-c", `read -r _; while [ $# -gt 1 ]; do echo "$2" >"$1"; shift 2; done`, "skep-thaw")
	for _, g := range groups {
		file, _, thawed := g.freezer()
		cmd.Args = append(cmd.Args, file, thawed)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if _, err := cmd.StdinPipe(); err != nil { // the pipe closes when this process ends, which ends the shell's read
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting the guard of a freeze: %w", err)
	}
	return func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}, nil
}
