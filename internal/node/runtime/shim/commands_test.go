package shim

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/process"
	"golang.org/x/sys/unix"
)

// TestStartOfACreatedContainer: its init is released as by `runc start`. runc is called if init has exited,
// and for other commands.
func TestStartOfACreatedContainer(t *testing.T) {
	for _, c := range []struct {
		name, init, command string
		done                bool
	}{
		{"init waits", `exec echo 0 >"$0"`, "start", true},
		{"init ends", `exit 1`, "start", false},
		{"another command", `exec sleep 60`, "kill", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			fifo := filepath.Join(dir, "id", "exec.fifo")
			if err := errors.Join(os.Mkdir(filepath.Dir(fifo), 0o700), unix.Mkfifo(fifo, 0o600)); err != nil {
				t.Fatal(err)
			}
			init := exec.CommandContext(t.Context(), "sh", "-c", c.init, fifo)
			if err := init.Start(); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, process.InitPidFile), []byte(strconv.Itoa(init.Process.Pid)), 0o600); err != nil {
				t.Fatal(err)
			}
			args := []string{"runc", "--root", dir, "--log", filepath.Join(dir, "log.json"), c.command, "id"}
			if done := startCreated(args); done != c.done {
				t.Errorf("done: %t", done)
			}
			if _, err := os.Stat(fifo); errors.Is(err, fs.ErrNotExist) != c.done {
				t.Errorf("the FIFO: %v", err)
			}
			_ = init.Process.Kill() // it may have ended
			_ = init.Wait()
		})
	}
}
