package install

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/skep-dev/skep/internal/errs"
)

// Started describes how a daemon was started.
type Started struct {
	Args []string // after the program's name
	Env  []string
	Dir  string // working directory, for relative paths in the settings
}

// runningDaemon returns how this host's daemon was started, or nil if systemd runs none. It reads this
// from the process, because operators can change the unit.
func runningDaemon() (*Started, error) {
	out, err := exec.Command("systemctl", "show", "--property=MainPID", "--value", "skep.service").Output()
	pid := strings.TrimSpace(string(out))
	if err != nil || pid == "" || pid == "0" {
		return nil, nil // no systemd, or no daemon
	}
	line, err := os.ReadFile(filepath.Join("/proc", pid, "cmdline"))
	env, envErr := os.ReadFile(filepath.Join("/proc", pid, "environ"))
	dir, dirErr := os.Readlink(filepath.Join("/proc", pid, "cwd"))
	err = errors.Join(err, envErr, dirErr)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
		return nil, nil // it has just ended
	}
	if err != nil {
		return nil, err
	}
	args := daemonArgs(words(line))
	if args == nil {
		return nil, nil // it is another program, whose settings are not known
	}
	return &Started{Args: args, Env: words(env), Dir: dir}, nil
}

// daemonArgs returns the arguments of a daemon that was started as `skep daemon` or skepd, or nil
// for another program.
func daemonArgs(line []string) []string {
	switch {
	case filepath.Base(line[0]) == filepath.Base(skepd):
		return append([]string{"daemon"}, line[1:]...)
	case len(line) > 1 && line[1] == "daemon":
		return line[1:]
	}
	return nil
}

// words splits text with a zero byte after each word, as in /proc/PID/cmdline.
func words(b []byte) []string {
	return strings.Split(strings.TrimSuffix(string(b), "\x00"), "\x00")
}

// CheckSettings validates the running daemon's settings with the new program, before it replaces that
// daemon.
func (p Place) CheckSettings() error {
	if p.Running == nil {
		return nil
	}
	daemon, err := p.Running()
	if err != nil || daemon == nil {
		return err
	}
	cmd := exec.Command("/proc/self/exe", append(daemon.Args, "--validate")...)
	cmd.Env, cmd.Dir = daemon.Env, daemon.Dir
	out, err := cmd.CombinedOutput()
	out = bytes.TrimSpace(out)
	if err != nil {
		return errs.Invalidf("this version does not start with the daemon's settings: %s", out)
	}
	for line := range strings.Lines(string(out)) {
		if strings.HasPrefix(line, "warning: ") {
			fmt.Fprint(p.Out, line)
		}
	}
	return nil
}
