// Package hosts adds hosts to a swarm and upgrades them. It runs remote.sh through the user's own ssh, and otherwise
// uses the Engine API of the hosts. Package cli has its commands.
package hosts

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/sshconn"
	"github.com/skep-dev/skep/internal/errs"
)

//go:embed remote.sh
var remoteScript string

const (
	stepTime    = 5 * time.Minute
	installTime = time.Hour // also of an upload
	backupTime  = 24 * time.Hour
)

// host is a host that the client reaches through ssh.
type host struct {
	url       *url.URL      // as the user has named it
	address   string        // url without the user's aliases
	root      sshconn.Login // runs scripts as root
	sudo      bool
	user      string
	talkative bool   // the login shell prints text
	sshPort   string // as the host sees it
	api       *client.Client
	facts
}

// parseHost parses [ssh://][USER@]HOST[:PORT], also in the form that endpoint returns.
func parseHost(arg string) (*host, error) {
	u, err := sshconn.Parse(strings.TrimSuffix(arg, sshconn.Socket))
	if err == nil && u.Path != "" {
		err = errs.Invalidf("%q is not a host: write it without %s", arg, u.Path)
	}
	return &host{url: u}, err
}

// String returns the host as the user has named it.
func (h *host) String() string { return h.url.Hostname() }

// endpoint returns the address of the host for a context. Docker's client runs the command docker on the host; if
// that is Docker's own, the address must name skep's socket.
func (h *host) endpoint() string {
	if h.docker == "other" {
		return h.url.String() + sshconn.Socket
	}
	return h.url.String()
}

// values are the lines NAME=VALUE that a step prints. Other lines are skipped.
type values map[string][]string

func (v values) first(name string) string { return cmp.Or(v[name]...) }

// step runs a step of remote.sh.
func (h *host) step(ctx context.Context, args ...string) (values, error) {
	return h.run(ctx, stepTime, nil, remoteScript, args...)
}

// run runs a script on the host through ssh, with sudo if needed, and returns the values that it prints. stdin may be nil.
func (h *host) run(ctx context.Context, within time.Duration, stdin io.Reader, script string, args ...string) (values, error) {
	out, err := h.root.Run(ctx, within, stdin, script, args...)
	if err != nil {
		return nil, err
	}
	return parseValues(out.Script), nil
}

func parseValues(output string) values {
	printed := values{}
	for line := range strings.Lines(output) {
		if name, value, found := strings.Cut(strings.TrimSpace(line), "="); found {
			printed[name] = append(printed[name], value)
		}
	}
	return printed
}

// login logs in, and finds out how to become root.
func (h *host) login(ctx context.Context) (err error) {
	if h.root, err = sshconn.Open(ctx, h.url, sshconn.ConnectTime); err != nil {
		return err
	}
	out, err := h.root.Run(ctx, stepTime, nil, `printf '%s\n' "uid=$(id -u)" "user=$(id -un)" "port=${SSH_CONNECTION##* }"`)
	if err != nil {
		return err
	}
	account := parseValues(out.Script)
	h.user, h.sudo, h.talkative = account.first("user"), account.first("uid") != "0", out.Shell != ""
	h.sshPort = cmp.Or(account.first("port"), "22")
	h.address = sshconn.Resolve(ctx, h.url).String()
	if h.sudo {
		if h.root, err = h.root.Sudo(ctx); err != nil {
			return fmt.Errorf("%s cannot become root: %w", h.user, err)
		}
	}
	dial := func(context.Context, string, string) (net.Conn, error) { return h.root.Dial(remoteScript, "dial") }
	h.api, err = client.New(client.WithHost("http://"+h.url.Host), client.WithDialContext(dial))
	return err
}

// admitUser lets a context of the login's user reach the daemon.
func (h *host) admitUser(ctx context.Context) error {
	_, err := h.step(ctx, "admit", h.user)
	h.root.Expire()
	return err
}

// close closes the connections to the daemon.
func (h *host) close() {
	if h.api != nil {
		h.api.Close()
	}
}
