package sshcontext

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/sshconn"
)

const (
	failoverTime = 4 * time.Second // for a manager to answer, before the next is tried
	redialPause  = 2 * time.Second // after a failure, so that each request of a command does not log in again
	refreshTime  = time.Second     // for the list of managers, at the end of a command
)

// sshDialer connects a command to the daemon of an ssh:// endpoint. If that is the endpoint of a swarm's context and
// does not answer as a manager, it moves the context to another manager.
type sshDialer struct {
	docker  command.Cli
	context swarmContext
	socket  string // for addresses that name none; if it is empty, skep's is preferred
	pinned  bool   // the command must not reach another host

	daemon   atomic.Pointer[sshconn.Daemon] // nil until one has answered
	mu       sync.Mutex                     // held while a daemon is chosen
	err      error
	failedAt time.Time
}

// Use replaces docker's transport if the endpoint is one of ssh. The caller calls end when the command has returned.
func Use(ctx context.Context, docker *command.DockerCli, root *cobra.Command, args []string) (end func(), err error) {
	c, isSwarm := readSwarmContext(docker, docker.CurrentContext())
	u, err := url.Parse(c.Endpoint)
	if err != nil || u.Scheme != "ssh" || root.Name() == dockerlib.Name && !isSwarm {
		return func() {}, nil // docker/cli reports an invalid endpoint
	}
	cmd, _, _ := root.Find(args)
	d := &sshDialer{docker: docker, context: c, pinned: changesOneHost(cmd)}
	if isSwarm {
		d.socket = sshconn.Socket
	}
	// A login may take longer than the request that started it, so it has the context of the command.
	dial := func(context.Context, string, string) (net.Conn, error) { return d.dial(ctx) }
	end = func() {
		daemon := d.daemon.Load()
		now, _ := readSwarmContext(docker, docker.CurrentContext())
		// A command such as `node add` may have pointed the context or the client at another swarm.
		if daemon != nil && daemon.Connected() && now.Endpoint == d.context.Endpoint && docker.Client().DaemonHost() == dockerlib.SSHHost {
			ctx, cancel := context.WithTimeout(ctx, refreshTime)
			defer cancel()
			_ = Remember(ctx, docker, docker.CurrentContext(), docker.Client(), nil) // the next command tries again
		}
	}
	return end, dockerlib.UseDialer(docker, dial)
}

// changesOneHost reports whether a command would do harm on another host than the one that the user has in mind.
func changesOneHost(cmd *cobra.Command) bool {
	if cmd == nil || !cmd.HasParent() {
		return false
	}
	switch cmd.Parent().Name() {
	case "swarm":
		return slices.Contains([]string{"init", "join", "leave", "restore", "unlock"}, cmd.Name())
	case cmd.Root().Name(), "builder", "container", "image", "system", "volume":
		return slices.Contains([]string{"kill", "prune", "rm", "rmi", "stop"}, cmd.Name())
	}
	return false
}

func (d *sshDialer) dial(ctx context.Context) (net.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Since(d.failedAt) < redialPause {
		return nil, d.err
	}
	daemon := d.daemon.Load()
	if daemon == nil || !daemon.Connected() {
		if daemon, d.err = d.choose(ctx); d.err != nil {
			d.failedAt = time.Now()
			return nil, d.err
		}
		d.daemon.Store(daemon)
	}
	return daemon.Dial()
}

// choose connects to the endpoint of the context, or else to another manager.
func (d *sshDialer) choose(ctx context.Context) (*sshconn.Daemon, error) {
	current, _ := url.Parse(d.context.Endpoint)
	hasOthers, within := len(d.context.Managers) > 1, sshconn.ConnectTime
	if hasOthers && !d.pinned {
		within = failoverTime
	}
	began := time.Now()
	daemon, err := d.connect(ctx, current, within)
	timedOut := err != nil && time.Since(began) >= within
	switch {
	case err != nil && d.pinned && hasOthers:
		return nil, fmt.Errorf("%w\nThis command changes one host, so no other manager was tried. Choose one with -H ssh://USER@HOST", err)
	case d.pinned, err == nil && daemon.Swarm != "inactive" && daemon.Swarm != "active/worker":
		return daemon, err
	}
	next, errOthers := d.failOver(ctx, current, cmp.Or(err, fmt.Errorf("%s is no longer a manager", current)))
	if next == nil && timedOut && hasOthers { // the user's own network may be what is slow
		daemon, err = d.connect(ctx, current, sshconn.ConnectTime)
	}
	if next != nil || err == nil {
		return cmp.Or(next, daemon), nil
	}
	if err = errors.Join(err, errOthers); d.socket != "" {
		err = fmt.Errorf("%w\nIf the swarm has another manager, run: skep context update %s --docker host=ssh://USER@HOST",
			err, d.docker.CurrentContext())
	}
	return nil, cmp.Or(context.Cause(ctx), err)
}

func (d *sshDialer) connect(ctx context.Context, u *url.URL, within time.Duration) (*sshconn.Daemon, error) {
	daemon, err := sshconn.Connect(ctx, u, cmp.Or(u.Path, d.socket), within)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", u, err)
	}
	return daemon, nil
}

// failOver points the context at the first other manager that answers, so that docker follows. It returns nil if there
// is none.
func (d *sshDialer) failOver(ctx context.Context, current *url.URL, cause error) (_ *sshconn.Daemon, failures error) {
	for _, m := range d.context.Managers {
		u, err := sshconn.Parse(cmp.Or(d.context.Addresses[m.ID], m.Address))
		if err != nil || sshconn.Resolve(ctx, u).Host == sshconn.Resolve(ctx, current).Host {
			continue
		}
		if d.context.Addresses[m.ID] == "" {
			u = sshconn.PreferAlias(ctx, u, m.Hostname)
			u.Path = current.Path
		}
		daemon, err := d.connect(ctx, u, failoverTime)
		if err == nil && (daemon.Swarm != "active/manager" || nodeID(ctx, daemon) != m.ID) {
			err = fmt.Errorf("%s is not a working manager of this swarm", u)
		}
		if err != nil {
			failures = errors.Join(failures, err)
			continue
		}
		d.context.Endpoint = u.String()
		fmt.Fprintf(d.docker.Err(), "%s.\nThe context %s now uses %s.\n", strings.TrimSuffix(cause.Error(), "."), d.docker.CurrentContext(), u)
		if err := d.context.write(d.docker, d.docker.CurrentContext()); err != nil {
			fmt.Fprintf(d.docker.Err(), "WARNING: the context was not saved: %v\n", err)
		}
		return daemon, nil
	}
	return nil, failures
}

// nodeID returns the id of a daemon's node, or "" if it does not answer.
func nodeID(ctx context.Context, daemon *sshconn.Daemon) string {
	ctx, cancel := context.WithTimeout(ctx, sshconn.ConnectTime)
	defer cancel()
	dial := func(context.Context, string, string) (net.Conn, error) { return daemon.Dial() }
	api, err := client.New(client.WithHost(dockerlib.SSHHost), client.WithDialContext(dial))
	if err != nil {
		return ""
	}
	defer api.Close()
	got, _ := api.Info(ctx, client.InfoOptions{})
	return got.Info.Swarm.NodeID
}
