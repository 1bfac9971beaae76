// Package sshconn runs scripts and reaches daemons through the user's own ssh. All that a command does on a host shares
// one login, and whatever the login shell prints is skipped.
package sshconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// ConnectTime is how long a host gets to answer, unless another can take its place.
	ConnectTime = 30 * time.Second
	loginTime   = 5 * time.Minute // includes the user's answers to ssh
)

// Login is a login at a host. It ends with the command; see WithLogins.
type Login struct {
	url *url.URL
	// control is the socket through which ssh shares the login. It is empty on Windows, where ssh logs in each time.
	control string
	owned   bool // control is this command's, and not that of the user's configuration

	sudo     []string // the words before a command that runs as root
	password string   // the line that sudo reads first, or ""
}

// logins are the logins of a command.
type logins struct {
	mu     sync.Mutex // held during a login, since ssh may ask the user
	byHost map[string]Login
}

type loginsKey struct{}

// WithLogins returns the context for a command that may call Open, and a function that ends its logins.
func WithLogins(ctx context.Context) (_ context.Context, logout func()) {
	all := &logins{byHost: map[string]Login{}}
	ctx, cancel := context.WithCancel(context.WithValue(ctx, loginsKey{}, all))
	return ctx, func() {
		cancel()
		all.mu.Lock()
		defer all.mu.Unlock()
		for _, l := range all.byHost {
			l.close()
		}
	}
}

// Open logs in to a host, unless the command has a login there. ctx must come from WithLogins.
func Open(ctx context.Context, u *url.URL, connectTime time.Duration) (Login, error) {
	if _, err := exec.LookPath("ssh"); err != nil {
		return Login{}, errors.New("this computer has no ssh: install OpenSSH's client")
	}
	all, key := ctx.Value(loginsKey{}).(*logins), u.User.String()+"@"+u.Host
	all.mu.Lock()
	defer all.mu.Unlock()
	l, known := all.byHost[key]
	if known && l.isOpen() {
		return l, nil
	}
	l.close()
	l = Login{url: u}
	err := l.open(ctx, connectTime)
	all.byHost[key] = l
	return l, err
}

// open starts ssh's control master. If the user's configuration keeps logins open between commands, it applies.
func (l *Login) open(ctx context.Context, connectTime time.Duration) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	ctx, cancel := withTimeout(ctx, loginTime)
	defer cancel()
	config := readConfig(ctx, l.url)
	if l.control = config["controlpath"]; l.control != "" && l.tell("check") {
		return nil
	}
	if l.control == "" || config["controlmaster"] != "auto" || config["controlpersist"] == "no" {
		dir, err := os.MkdirTemp("/tmp", "skep-ssh-") // the path of a socket must be short
		if err != nil {
			return err
		}
		l.control, l.owned = filepath.Join(dir, "control"), true
	}
	// ssh needs the terminal for its questions, but Ctrl-C must not end a jump host's ssh: a command may go on after it.
	args := l.args("-N", "-f", "-o", fmt.Sprint("ConnectTimeout=", connectTime.Seconds()))
	cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", `trap "" INT; exec ssh "$@"`, "ssh"}, args...)...)
	var stderr limitedBuffer
	cmd.Stderr, cmd.WaitDelay = &stderr, 100*time.Millisecond                // the master may keep the pipe open
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // lets ssh restore the terminal
	if err := cmd.Run(); err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return nil
	}
	reason := cmp.Or(printable(stderr.data), "ssh failed")
	if strings.HasSuffix(reason, "Connection refused") {
		reason += " (`ufw limit` also refuses the sixth login within 30 seconds)"
	}
	return cmp.Or(context.Cause(ctx), errors.New(reason))
}

// args returns the arguments of ssh before the command. Of two values for an option, ssh takes the first.
func (l Login) args(options ...string) []string {
	if l.owned {
		options = append(options, "-o", "ControlMaster=auto", "-o", "ControlPersist=300", "-S", l.control)
	}
	return slices.Concat(options, []string{
		"-T", "-o", fmt.Sprint("ConnectTimeout=", ConnectTime.Seconds()), "-o", "ServerAliveInterval=10", "-o", "RemoteCommand=none",
	}, destination(l.url))
}

// isOpen reports whether the control master runs. It removes its socket when the connection is lost.
func (l Login) isOpen() bool {
	_, err := os.Stat(l.control)
	return err == nil || runtime.GOOS == "windows"
}

// tell sends a command to the control master, and reports whether that succeeded.
func (l Login) tell(command string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), ConnectTime)
	defer cancel()
	return l.control != "" && l.isOpen() && exec.CommandContext(ctx, "ssh", l.args("-O", command)...).Run() == nil
}

// Expire keeps later commands from using a login that the user's configuration keeps open. A login has the groups
// that the user had when it began.
func (l Login) Expire() {
	if !l.owned {
		l.tell("stop")
	}
}

func (l Login) close() {
	if l.owned {
		l.tell("exit")
		os.RemoveAll(filepath.Dir(l.control))
	}
}

func withTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("no answer within %v", limit))
}
