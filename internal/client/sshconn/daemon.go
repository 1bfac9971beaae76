package sshconn

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Socket is where skep's daemon listens.
const Socket = "/run/skep/skep.sock"

// dialScript connects standard input and output to the socket in $1. Without one, it takes skep's if the user may use
// it and has chosen no other, and otherwise that of the command docker.
const dialScript = `socket=$1 PATH=$PATH:/usr/local/bin
fail() { echo "$1" >&2; exit 1; }
skep=$(command -v skep) docker=$(command -v docker)
[ -n "$skep$docker" ] || fail "skep is not installed"
if [ -z "$socket" ]; then
	socket=` + Socket + `
	[ -w $socket ] && [ -z "$DOCKER_HOST$SKEP_HOST" ] || exec "${docker:-$skep}" system dial-stdio
fi
[ -e "$socket" ] || fail "no daemon listens at $socket"
[ -w "$socket" ] || fail "this login of $(id -un) is not in the group $(stat -Lc %G "$socket"), which may use $socket"
exec "${skep:-$docker}" --host "unix://$socket" system dial-stdio`

// Daemon is a daemon that has answered through ssh.
type Daemon struct {
	// Swarm is its part in a swarm, as in the answer to a ping: "active/manager", "locked" and so on.
	Swarm string

	login       Login
	commandLine string
	idle        chan net.Conn // has the connection of the ping until Dial takes it
}

// Connect logs in to a host and pings the daemon at a socket. If socket is empty, it prefers skep's. A dead host
// fails after answerTime.
func Connect(ctx context.Context, u *url.URL, socket string, answerTime time.Duration) (*Daemon, error) {
	l, err := Open(ctx, u, answerTime)
	if err != nil {
		return nil, err
	}
	if l.owned { // the host has just answered, and may only be busy
		answerTime *= 2
	}
	d := &Daemon{login: l, commandLine: l.commandLine(dialScript, socket), idle: make(chan net.Conn, 1)}
	if err = d.ping(ctx, answerTime); errors.Is(err, errNotRun) { // a restricted login may admit only what docker sends
		if d.commandLine = "docker system dial-stdio"; u.Path != "" {
			d.commandLine = "docker " + Quote("--host=unix://"+u.Path) + " system dial-stdio"
		}
		err = d.ping(ctx, answerTime)
	}
	if err != nil {
		return nil, err
	}
	return d, nil
}

func (d *Daemon) ping(ctx context.Context, within time.Duration) error {
	ctx, cancel := withTimeout(ctx, within)
	defer cancel()
	conn, err := d.Dial()
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	_, _ = io.WriteString(conn, "HEAD /_ping HTTP/1.1\r\nHost: skep\r\n\r\n") // if ssh has ended, reading says why
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxOutput)), &http.Request{Method: http.MethodHead})
	if !stop() || err != nil {
		conn.Close()
		if _, reason, found := strings.Cut(fmt.Sprint(err), "dial unix "); found {
			// Docker's client would replace an error that has "dial unix" or "connection refused".
			err = errors.New("socket " + strings.Replace(reason, "connect: connection refused", "the daemon does not run", 1))
		}
		return cmp.Or(context.Cause(ctx), err)
	}
	if d.Swarm = resp.Header.Get("Swarm"); resp.Close {
		return conn.Close()
	}
	d.idle <- conn
	return nil
}

// Dial returns a connection to the daemon.
func (d *Daemon) Dial() (net.Conn, error) {
	select {
	case conn := <-d.idle:
		return conn, nil
	default:
		return d.login.dial(d.commandLine)
	}
}

// Connected reports whether the login is still open.
func (d *Daemon) Connected() bool { return d.login.isOpen() }
