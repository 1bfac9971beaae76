package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

const roundTrip = 100 * time.Millisecond

// deploySSH measures deploys by a client that reaches the manager through ssh over a slow link.
func deploySSH(ctx context.Context, b *bench) error {
	return throughSSH(ctx, b, func(dir string, remotes remotes) error {
		if err := b.changedLines(ctx, dir, "deploy-ssh-changed-line", pageStack, false, remotes.cli(ctx)); err != nil {
			return err
		}

		return unchangedDeploys(ctx, b, remotes)
	})
}

// deploySiteSSH measures the changed line of deploySSH for a service with a host name, which skep checks in place of
// observing it for some seconds.
func deploySiteSSH(ctx context.Context, b *bench) error {
	return throughSSH(ctx, b, func(dir string, remotes remotes) error {
		for _, s := range b.sides() {
			if s.daemon != "" {
				continue
			}
			if _, err := s.runCLI(ctx, s.hosts[0], "gateway", "enable", "--no-acme"); err != nil {
				return err
			}
		}

		return b.changedLines(ctx, dir, "deploy-ssh-changed-site", siteStack, false, remotes.cli(ctx))
	})
}

// remotes has the way of each side's client.
type remotes map[*side]*remote

// cli returns a function that runs the client of a side through ssh.
func (r remotes) cli(ctx context.Context) func(*side, ...string) (string, error) {
	return func(s *side, args ...string) (string, error) { return r[s].runCLI(ctx, args...) }
}

// throughSSH starts a swarm of three hosts with sshd on each side, and calls measure with a temporary directory.
func throughSSH(ctx context.Context, b *bench, measure func(dir string, _ remotes) error) error {
	dir, err := os.MkdirTemp("", "skep-bench-ssh-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := errors.Join(b.swarms(ctx, 3, 1), b.linkBuildx()); err != nil {
		return err
	}
	remotes := remotes{}
	for _, s := range b.sides() {
		r := &remote{side: s, dir: filepath.Join(dir, filepath.Base(s.root))}
		if r.listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return err
		}
		defer r.listener.Close()
		if err := errors.Join(r.start(), s.startRegistries(ctx, r.dir+"-registry")); err != nil {
			return err
		}
		remotes[s] = r
	}
	return measure(dir, remotes)
}

// unchangedDeploys counts the round trips of deploys that change nothing in a project of 20 services. Docker cannot
// deploy this project as a stack.
func unchangedDeploys(ctx context.Context, b *bench, remotes remotes) error {
	return b.each(ctx, func(run int, s *side) error {
		if s.daemon != "" {
			return nil
		}
		r := remotes[s]
		project := filepath.Join(r.dir, "app")
		args := []string{"stack", "deploy", "-c", filepath.Join(project, "compose.yaml"), "app"}
		if run == 0 {
			_, err := s.runCLI(ctx, s.hosts[0], "stack", "rm", "--detach=false", "shop") // it has the project's port
			if err := errors.Join(err, writeProject(project), s.hide(project)); err != nil {
				return err
			}
			if _, err := s.runCLI(ctx, s.hosts[0], args...); err != nil {
				return err
			}
		}
		before, began := r.clientRound.Load(), time.Now()
		out, err := r.runCLI(ctx, args...)
		if err != nil {
			return err
		}
		if !strings.Contains(out, "nothing had to change") {
			return fmt.Errorf("the deploy changed the stack: %s", out)
		}
		b.record(s, "deploy-ssh-unchanged", "s", time.Since(began).Seconds())
		b.record(s, "deploy-ssh-round-trips", "round trips", float64(r.clientRound.Load()-before))
		return nil
	})
}

// remote is the way of a side's client to sshd on the first host. A relay delays it, since not every kernel has netem.
type remote struct {
	side     *side
	dir      string // has the key, and the ssh that the client runs
	listener net.Listener

	// Round trips in sequence are counted by logical clocks: each end has the highest round that has reached it. Data
	// from the client begins the next round, and data from the server continues the present one.
	clientRound, serverRound atomic.Int64
}

// start starts sshd and the relay, which ends when its listener is closed.
func (r *remote) start() error {
	h, key := r.side.hosts[0], filepath.Join(r.dir, "key")
	ssh, err := exec.LookPath("ssh")
	script := fmt.Sprintf("#!/bin/sh\nexec %s %s -i %s \"$@\"\n", ssh, sshOptions, key)
	if err := errors.Join(err, write(r.dir, "ssh", script), os.Chmod(filepath.Join(r.dir, "ssh"), 0o755),
		os.Symlink(r.side.cli, filepath.Join(r.dir, "docker"))); err != nil {
		return err
	}
	go r.relay(h.addr + ":22")
	env := fmt.Sprintf("HOME=%s PATH=%[1]s:/usr/bin:/bin DOCKER_HOST=unix://%s", r.dir, h.m.Socket()) // without root's .bashrc
	return startSSH(key, r.side.hosts[:1], "-o", "SetEnv="+env)
}

func (r *remote) runCLI(ctx context.Context, args ...string) (string, error) {
	env := []string{"PATH=" + r.dir + ":" + os.Getenv("PATH"), "DOCKER_HOST=ssh://root@" + r.listener.Addr().String()}
	return r.side.run(ctx, "env", append(append(env, r.side.cli), args...)...)
}

// relay forwards connections to addr. The clients report any error.
func (r *remote) relay(addr string) {
	for {
		client, err := r.listener.Accept()
		if err != nil {
			return
		}
		time.AfterFunc(roundTrip, func() { // TCP's handshake
			r.clientRound.Add(1)
			server, err := net.Dial("tcp", addr)
			if err != nil {
				client.Close()
				return
			}
			go delay(server, client, &r.serverRound, func() int64 { return r.clientRound.Load() + 1 })
			delay(client, server, &r.clientRound, r.serverRound.Load)
		})
	}
}

// delay copies a stream half a round trip late. It raises arrived to the round in which the data was sent.
func delay(to, from net.Conn, arrived *atomic.Int64, round func() int64) {
	type packet struct {
		data  []byte
		due   time.Time
		round int64
	}
	inFlight := make(chan packet, 1024) // more than ssh's window, so that the relay does not limit the bandwidth
	go func() {
		defer close(inFlight)
		for {
			data := make([]byte, 32<<10)
			n, err := from.Read(data)
			if err != nil {
				return
			}
			inFlight <- packet{data[:n], time.Now().Add(roundTrip / 2), round()}
		}
	}()
	for p := range inFlight {
		<-time.After(time.Until(p.due))
		arrived.Store(max(arrived.Load(), p.round))
		_, _ = to.Write(p.data) // after an error, the other direction closes from
	}
	to.Close()
}
