package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"golang.org/x/net/websocket"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/skepapi"
)

// otherNode is the node of the task web.1, whose container it calls box. Connections to it are on loopback.
type otherNode struct {
	t        *testing.T
	managers *ManagerListener

	mu    sync.Mutex
	conns []net.Conn // the node's ends
}

func (n *otherNode) Find(_ context.Context, ref string) (skepapi.TaskContainer, error) {
	switch ref {
	case "web.1":
		return skepapi.TaskContainer{ID: "box", NodeID: "n1"}, nil
	case "here.1":
		return skepapi.TaskContainer{ID: "box"}, nil
	case "web":
		return skepapi.TaskContainer{}, errs.Invalidf("web is ambiguous: it can be web.1 or web.2")
	case "gone.1":
		return skepapi.TaskContainer{ID: "box", NodeID: "n2"}, nil
	}
	return skepapi.TaskContainer{}, errs.NotFoundf("no task")
}

func (n *otherNode) Connect(ctx context.Context, nodeID string) (net.Conn, error) {
	if nodeID != "n1" {
		return nil, errs.Unavailablef("node %s is not available", nodeID)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	defer l.Close()
	here, err := new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
	if err != nil {
		return nil, err
	}
	there, err := l.Accept()
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	n.conns = append(n.conns, there)
	n.mu.Unlock()
	n.managers.Add(there)
	return here, nil
}

// lose resets all connections to the node.
func (n *otherNode) lose() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		c.(*net.TCPConn).SetLinger(0)
		c.Close()
	}
}

// serveManager starts a manager and the node of web.1, which has the engine e.
func serveManager(t *testing.T, e *fakeEngine) (*httptest.Server, *client.Client, *otherNode) {
	t.Helper()
	e.task = "t1"
	node := &otherNode{t: t, managers: NewManagerListener()}
	log := slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	there := &Server{Engine: e, Member: noMember{}, Events: eventbus.New(), Log: log, Managers: node.managers}
	go func() { ended <- there.Serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	here := &Server{Engine: &fakeEngine{state: container.State{Running: true}}, Member: noMember{}, Events: eventbus.New(), Log: log, TaskNodes: node}
	srv := httptest.NewServer(here.Handler())
	t.Cleanup(srv.Close)
	c, err := client.New(client.WithHost("tcp://" + srv.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return srv, c, node
}

// echo copies the input to both outputs until the input ends.
func echo(st engine.Streams, ready func()) error {
	ready()
	in, err := io.ReadAll(st.Stdin)
	if err != nil {
		return err
	}
	if _, err := st.Stdout.Write(in); err != nil {
		return err
	}
	_, err = st.Stderr.Write(in)
	return err
}

func TestStreamsOfATaskOnAnotherNode(t *testing.T) {
	e := &fakeEngine{}
	e.exec = func(_ bool, _ *[2]uint, st engine.Streams, ready func()) error { return echo(st, ready) }
	e.attach = func(_ context.Context, o engine.AttachOptions) error { return echo(o.Streams, o.Ready) }
	srv, c, _ := serveManager(t, e)
	input := strings.Repeat("a long input ", 100_000)

	check := func(what string, r client.HijackedResponse, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		defer r.Close()
		go func() {
			io.WriteString(r.Conn, input)
			r.CloseWrite()
		}()
		var out, errOut strings.Builder
		if _, err := stdcopy.StdCopy(&out, &errOut, r.Reader); err != nil || out.String() != input || errOut.String() != input {
			t.Errorf("%s: %d and %d bytes of %d: %v", what, out.Len(), errOut.Len(), len(input), err)
		}
	}
	at, err := c.ContainerAttach(t.Context(), "web.1", client.ContainerAttachOptions{Stream: true, Stdin: true, Stdout: true, Stderr: true})
	check("attach", at.HijackedResponse, err)
	x, err := c.ExecCreate(t.Context(), "web.1", client.ExecCreateOptions{Cmd: []string{"cat"}, AttachStdin: true})
	if err != nil || x.ID != "e1" {
		t.Fatalf("%+v, %v", x, err)
	}
	ex, err := c.ExecAttach(t.Context(), x.ID, client.ExecAttachOptions{})
	check("exec", ex.HijackedResponse, err)

	// Clients without an upgrade get 200.
	conn, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST /v1.41/exec/e1/start HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}early ")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != "application/vnd.docker.raw-stream" {
		raw, err := io.ReadAll(resp.Body)
		t.Fatalf("%s: %s, %v", resp.Status, raw, err)
	}
	io.WriteString(conn, "input")
	conn.(*net.TCPConn).CloseWrite()
	var out strings.Builder
	if _, err := stdcopy.StdCopy(&out, io.Discard, resp.Body); err != nil || out.String() != "early input" {
		t.Errorf("without an upgrade: %q, %v", out.String(), err)
	}
}

func TestWebsocketOfATaskOnAnotherNode(t *testing.T) {
	srv, _, _ := serveManager(t, &fakeEngine{attach: func(_ context.Context, o engine.AttachOptions) error {
		defer o.Streams.Stdin.Close()
		_, err := io.CopyN(o.Streams.Stdout, o.Streams.Stdin, 5)
		return err
	}})
	conn, err := websocket.Dial(strings.Replace(srv.URL, "http", "ws", 1)+"/containers/web.1/attach/ws?stream=1&stdin=1&stdout=1", "", srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "hello"); err != nil {
		t.Fatal(err)
	}
	if out, err := io.ReadAll(conn); err != nil || string(out) != "hello" {
		t.Errorf("%q %v", out, err)
	}
}

func TestFilesOfATaskOnAnotherNode(t *testing.T) {
	e := &fakeEngine{}
	srv, c, _ := serveManager(t, e)
	data := bytes.Repeat([]byte("0123456789"), 1_000_000)
	if _, err := c.CopyToContainer(t.Context(), "web.1", client.CopyToContainerOptions{DestinationPath: "/to", Content: bytes.NewReader(data)}); err != nil {
		t.Fatal(err)
	}
	if len(e.copied) != 1 || !strings.HasPrefix(e.copied[0], "/to 0123456789") || len(e.copied[0]) < len(data) {
		t.Errorf("%d archives arrived", len(e.copied))
	}
	got, err := c.CopyFromContainer(t.Context(), "web.1", client.CopyFromContainerOptions{SourcePath: "/from"})
	if err != nil {
		t.Fatal(err)
	}
	defer got.Content.Close()
	if raw, err := io.ReadAll(got.Content); err != nil || string(raw) != "/from" || got.Stat.Name != "/from" {
		t.Errorf("%q, %+v, %v", raw, got.Stat, err)
	}
	resp, err := srv.Client().Get(srv.URL + "/containers/web.1/archive?path=/half")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.ReadAll(resp.Body); err == nil {
		t.Error("a truncated archive is read without an error")
	}
}

// TestCancellingEndsTheWorkOnTheNode: the client goes while it follows a log.
func TestCancellingEndsTheWorkOnTheNode(t *testing.T) {
	started, ended := make(chan struct{}), make(chan struct{})
	e := &followEngine{fakeEngine: &fakeEngine{task: "t1"}, started: started, ended: ended}
	node := &otherNode{t: t, managers: NewManagerListener()}
	log := slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- (&Server{Engine: e, Member: noMember{}, Log: log, Managers: node.managers}).Serve(ctx) }()
	srv := httptest.NewServer((&Server{Engine: &fakeEngine{}, Member: noMember{}, Log: log, TaskNodes: node}).Handler())
	defer srv.Close()
	client, leave := context.WithCancel(t.Context())
	req, err := http.NewRequestWithContext(client, "GET", srv.URL+"/containers/web.1/logs?follow=1&stdout=1", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := srv.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	<-started
	leave()
	<-ended
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// followEngine has a log without an end.
type followEngine struct {
	*fakeEngine
	started, ended chan struct{}
}

func (f *followEngine) Logs(ctx context.Context, _ string, _ engine.LogsOptions, head func(bool), _ func(engine.LogEntry) error) error {
	head(false)
	close(f.started)
	<-ctx.Done()
	close(f.ended)
	return ctx.Err()
}

func TestALostNodeIsAnErrorForTheClient(t *testing.T) {
	running, over := make(chan struct{}, 2), make(chan struct{})
	e := &fakeEngine{exec: func(_ bool, _ *[2]uint, st engine.Streams, ready func()) error {
		ready()
		io.WriteString(st.Stdout, "x")
		running <- struct{}{}
		<-over
		return nil
	}}
	_, c, node := serveManager(t, e)
	defer close(over)
	if _, err := c.ExecCreate(t.Context(), "web.1", client.ExecCreateOptions{Cmd: []string{"sleep"}}); err != nil {
		t.Fatal(err)
	}
	x, err := c.ExecAttach(t.Context(), "e1", client.ExecAttachOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	if _, err := x.Reader.Peek(9); err != nil {
		t.Fatal(err)
	}
	<-running
	node.lose()
	if _, err := stdcopy.StdCopy(io.Discard, io.Discard, x.Reader); err == nil || !strings.Contains(err.Error(), "connection") {
		t.Errorf("output ends with %v, want a connection error", err)
	}
	if _, err := c.ExecInspect(t.Context(), "e1", client.ExecInspectOptions{}); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "may still be running") {
		t.Errorf("exec inspect after the node was lost: %v, want unavailable", err)
	}
	if _, err := c.ExecInspect(t.Context(), "e1", client.ExecInspectOptions{}); err != nil {
		t.Errorf("later: %v", err)
	}
}

func TestWhichContainerIsMeant(t *testing.T) {
	srv, _, _ := serveManager(t, &fakeEngine{})
	for path, want := range map[string]string{
		"/containers/web.1/json":       `200 "Hostname":"host"`,
		"/v1.30/containers/web.1/json": `200 "Hostname":"host"`,
		"/containers/here.1/json":      `200 "Running":true`,
		"/containers/box/json":         `200 "Running":true`,
		"/containers/web/json":         `400 ambiguous`,
		"/containers/none/json":        `404 No such container: none`,
		"/containers/gone.1/json":      `503 node n2 is not available`,
		"/containers/gone.1/attach/ws": `503 node n2 is not available`,
		"/exec/e7/json":                `200 "ContainerID":"box"`,
	} {
		code, body, header := call(t, srv, "GET", path, "")
		status, words, _ := strings.Cut(want, " ")
		if fmt.Sprint(code) != status || !strings.Contains(body, words) {
			t.Errorf("%s: %d %s, want %s", path, code, body, want)
		}
		if v := header["Api-Version"]; len(v) != 1 {
			t.Errorf("%s: Api-Version %q", path, v)
		}
	}
}

// TestManagersReachContainersOfTasksOnly through the connections that nodes accept from them.
func TestManagersReachContainersOfTasksOnly(t *testing.T) {
	e := &fakeEngine{}
	_, _, node := serveManager(t, e)
	ask := func(method, path string) string {
		t.Helper()
		conn, err := node.Connect(t.Context(), "n1")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", method, path)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		raw, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(resp.StatusCode, " ", string(raw))
	}
	if got := ask("GET", "/v1.99/containers/box/json"); !strings.HasPrefix(got, "200") {
		t.Errorf("a newer manager: %s", got)
	}
	for _, path := range []string{"GET /info", "GET /containers/json", "POST /containers/create", "POST /containers/prune", "POST /commit?container=box", "GET /images/json", "POST /swarm/leave"} {
		method, path, _ := strings.Cut(path, " ")
		if got := ask(method, path); !strings.HasPrefix(got, "404") && !strings.HasPrefix(got, "405") {
			t.Errorf("%s %s: %s", method, path, got)
		}
	}
	e.task = ""
	for _, path := range []string{"/containers/box/json", "/exec/e1/json"} {
		if got := ask("GET", path); !strings.HasPrefix(got, "404") {
			t.Errorf("%s of a container without a task: %s", path, got)
		}
	}
}

func TestPortsOfContainers(t *testing.T) {
	e := &fakeEngine{port: func(port uint16) (net.Conn, error) {
		if port != 80 {
			return nil, errs.Unavailablef("nothing listens on TCP port %d", port)
		}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			return nil, err
		}
		program, err := l.Accept()
		if err != nil {
			return nil, err
		}
		go func() {
			defer program.Close()
			in, err := io.ReadAll(program)
			fmt.Fprint(program, "got ", len(in), err)
		}()
		return c, nil
	}}
	srv, _, _ := serveManager(t, e)
	for path, want := range map[string]string{
		"/skep/containers/web.1/connect?port=80": "101 got 1000000 <nil>",
		"/skep/containers/web.1/connect?port=81": `503 {"message":"nothing listens on TCP port 81"}` + "\n",
		"/skep/containers/web.1/connect?port=0":  `400 {"message":"invalid port \"0\""}` + "\n",
	} {
		conn, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n", path)
		in := bufio.NewReader(conn)
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			t.Fatal(err)
		}
		var body io.Reader = resp.Body
		if resp.StatusCode == http.StatusSwitchingProtocols {
			if _, err := conn.Write(make([]byte, 1_000_000)); err != nil {
				t.Error(err)
			}
			conn.(*net.TCPConn).CloseWrite()
			body = in
		}
		raw, err := io.ReadAll(body)
		if got := fmt.Sprint(resp.StatusCode, " ", string(raw)); got != want || err != nil && !errors.Is(err, io.EOF) {
			t.Errorf("%s: %s, %v, want %s", path, got, err, want)
		}
	}
}
