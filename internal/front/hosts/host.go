// Package hosts adds hosts to a swarm and upgrades them. It runs remote.sh through the user's own ssh, and otherwise
// uses the Engine API of the hosts. Package cli has its commands.
package hosts

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"

	"github.com/docker/cli/cli/connhelper/commandconn"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

//go:embed remote.sh
var remoteScript string

const (
	stepTime    = 5 * time.Minute // includes the user's answers to ssh
	installTime = time.Hour       // includes the upload
	maxOutput   = 1 << 20
	sshFailed   = 255 // exit code of ssh itself
)

// host is a host that the client reaches through ssh.
type host struct {
	url     *url.URL
	control string // ssh's ControlPath: the socket through which all commands share one login, or ""
	sudo    bool
	user    string
	sshPort string // as the host sees it
	api     *client.Client
	facts
}

var sshName = regexp.MustCompile(`^[a-zA-Z0-9_:][a-zA-Z0-9_.:@-]*$`)

// parseHost parses [ssh://][USER@]HOST[:PORT].
func parseHost(arg string) (*host, error) {
	text := arg
	if !strings.Contains(text, "://") {
		text = "ssh://" + text
	}
	u, err := url.Parse(strings.TrimSuffix(text, "/"))
	if err == nil {
		if _, hasPassword := u.User.Password(); hasPassword {
			return nil, errs.Invalidf("%s: ssh takes no password in a URL; use a key", u.Redacted())
		}
	}
	if err != nil || u.Scheme != "ssh" || u.Path+u.RawQuery+u.Fragment != "" || !sshName.MatchString(u.Hostname()) ||
		u.User != nil && !sshName.MatchString(u.User.Username()) {
		return nil, errs.Invalidf("%q is not a host: write ssh://USER@HOST or ssh://USER@HOST:PORT", arg)
	}
	return &host{url: u}, nil
}

// String returns the host as the user has named it.
func (h *host) String() string { return h.url.Hostname() }

// sshArgs returns the arguments of ssh before the command.
func (h *host) sshArgs(options ...string) []string {
	args := append([]string{"-T", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15"}, options...)
	if h.control != "" {
		args = append(args, "-o", "ControlMaster=auto", "-o", "ControlPersist=300", "-S", h.control)
	}
	if h.url.User != nil {
		args = append(args, "-l", h.url.User.Username())
	}
	if port := h.url.Port(); port != "" {
		args = append(args, "-p", port)
	}
	return append(args, "--", h.url.Hostname())
}

// commandLine returns the text for the login shell that runs a script with arguments.
func (h *host) commandLine(script string, args ...string) string {
	words := append([]string{"sh", "-c", script, "skep"}, args...)
	if h.sudo {
		words = append([]string{"sudo", "-n"}, words...)
	}
	for i, w := range words {
		words[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
	}
	return strings.Join(words, " ")
}

// values are the lines NAME=VALUE that a step prints. Other lines, such as those of a login script, are skipped.
type values map[string][]string

func (v values) first(name string) string { return cmp.Or(v[name]...) }

// step runs a step of remote.sh.
func (h *host) step(ctx context.Context, args ...string) (values, error) {
	return h.run(ctx, stepTime, nil, remoteScript, args...)
}

// run runs a script on the host through ssh, with sudo if needed, and returns the values that it prints. stdin may be nil.
func (h *host) run(ctx context.Context, within time.Duration, stdin io.Reader, script string, args ...string) (values, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, within, fmt.Errorf("no answer within %v", within))
	defer cancel()
	cmd := exec.CommandContext(ctx, "ssh", append(h.sshArgs(), h.commandLine(script, args...))...)
	var out, stderr limitedBuffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdin, &out, &stderr, time.Second
	err := cmd.Run()
	reason := sanitize.Strip(strings.TrimSpace(stderr.data.String()))
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case errors.Is(err, exec.ErrNotFound):
		return nil, errors.New("this computer has no ssh: install OpenSSH's client")
	case err != nil && cmd.ProcessState.ExitCode() == sshFailed:
		return nil, fmt.Errorf("ssh has failed: %s", cmp.Or(reason, "the connection was lost"))
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // ssh's control master may keep the pipes open
		return nil, errors.New(cmp.Or(reason, err.Error()))
	}
	printed := values{}
	for line := range strings.Lines(sanitize.Strip(out.data.String())) {
		if name, value, found := strings.Cut(strings.TrimSpace(line), "="); found {
			printed[name] = append(printed[name], value)
		}
	}
	return printed, nil
}

// login logs in, and finds out how to become root.
func (h *host) login(ctx context.Context) (err error) {
	if runtime.GOOS != "windows" { // ssh on Windows has no ControlMaster
		dir, err := os.MkdirTemp("/tmp", "skep-ssh-") // the path of a socket must be short
		if err != nil {
			return err
		}
		h.control = filepath.Join(dir, "control")
	}
	account, err := h.run(ctx, stepTime, nil, `echo "uid=$(id -u)"; echo "user=$(id -un)"; echo "port=${SSH_CONNECTION##* }"`)
	if err != nil {
		return err
	}
	h.user, h.sshPort, h.sudo = account.first("user"), cmp.Or(account.first("port"), "22"), account.first("uid") != "0"
	if h.sudo {
		if _, err := h.run(ctx, stepTime, nil, "true"); err != nil {
			return fmt.Errorf("%s cannot become root (%w): log in as root, or allow sudo without a password", h.user, err)
		}
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return h.dial(ctx, remoteScript, "dial") }
	h.api, err = client.New(client.WithHost("http://"+h.url.Host), client.WithDialContext(dial))
	return err
}

// dial starts a script, and returns its standard input and output.
func (h *host) dial(ctx context.Context, script string, args ...string) (net.Conn, error) {
	conn, err := commandconn.New(ctx, "ssh", append(h.sshArgs(), h.commandLine(script, args...))...)
	if err != nil {
		return nil, err
	}
	return scriptConn{conn}, nil
}

// scriptConn is a connection whose errors have what ssh has printed, but not its command line with the whole script.
type scriptConn struct{ net.Conn }

func (c scriptConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	return n, withoutCommand(err)
}

func (c scriptConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	return n, withoutCommand(err)
}

// withoutCommand rewrites the error of package commandconn about a command that has ended, keeping only its stderr.
func withoutCommand(err error) error {
	if err == nil || !strings.HasPrefix(err.Error(), "command [") {
		return err
	}
	_, stderr, _ := strings.Cut(err.Error(), "stderr=")
	return fmt.Errorf("ssh has ended: %s", cmp.Or(sanitize.Strip(strings.TrimSpace(stderr)), "the connection was lost"))
}

// logout ends the shared login.
func (h *host) logout() {
	if h.api != nil {
		h.api.Close()
	}
	if h.control != "" {
		_ = exec.Command("ssh", h.sshArgs("-O", "exit")...).Run() // there is no control master if the login has failed
		os.RemoveAll(filepath.Dir(h.control))
	}
}

// limitedBuffer drops what follows the first maxOutput bytes.
type limitedBuffer struct{ data bytes.Buffer }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.data.Write(p[:min(len(p), maxOutput-b.data.Len())])
	return len(p), nil
}
