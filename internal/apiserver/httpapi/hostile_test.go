package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
)

// patience ends a test that hangs. No test asserts a time.
const patience = 3 * time.Minute

// maxMemory is the memory that the API may use for all clients together.
const maxMemory = 384 << 20

// busyEngine has a list of a megabyte and containers with endless output.
type busyEngine struct{ fakeEngine }

func (b *busyEngine) Logs(_ context.Context, _ string, _ engine.LogsOptions, head func(bool), yield func(engine.LogEntry) error) error {
	head(false)
	for line := make([]byte, 16<<10); ; {
		if err := yield(engine.LogEntry{Line: line}); err != nil {
			return err
		}
	}
}

func (b *busyEngine) Events(_ context.Context, _, _ time.Time, _ map[string]map[string]bool, yield func(events.Message) error) error {
	for {
		if err := yield(events.Message{Type: "container", Action: "start"}); err != nil {
			return err
		}
	}
}

func (b *busyEngine) Stats(context.Context, string) (s container.StatsResponse, err error) {
	return s, nil
}

// Create blocks until the client disconnects, if the container has mounts.
func (b *busyEngine) Create(ctx context.Context, req engine.CreateRequest) (r container.CreateResponse, err error) {
	if req.Request.HostConfig != nil && len(req.Request.HostConfig.Mounts) > 0 {
		<-ctx.Done()
		runtime.KeepAlive(req)
	}
	return r, nil
}

func talk(st engine.Streams, ready func()) error {
	ready()
	for line := make([]byte, 16<<10); ; {
		if _, err := st.Stdout.Write(line); err != nil {
			return err
		}
	}
}

// busyImages reads archives and stores nothing.
type busyImages struct{ fakeImages }

func (busyImages) Load(_ context.Context, tar io.Reader, _ image.Progress, _ ...ocispec.Platform) error {
	_, err := io.Copy(io.Discard, tar)
	return err
}

// attack sends requests to one socket that use as much of the daemon as they can.
type attack struct {
	t    *testing.T
	addr string
	rows []route
}

func newAttack(t *testing.T) *attack {
	e := &busyEngine{}
	for i := range 400 {
		e.list = append(e.list, container.Summary{ID: fmt.Sprint(i), Command: strings.Repeat("x", 2500)})
	}
	e.waits = make(chan engine.WaitResult)
	e.attach = func(_ context.Context, o engine.AttachOptions) error { return talk(o.Streams, o.Ready) }
	e.exec = func(_ bool, _ *[2]uint, st engine.Streams, ready func()) error { return talk(st, ready) }
	s := &Server{Engine: e, Images: &busyImages{}, Builds: &fakeBuilds{}, Member: noMember{}, Logs: noMember{}, Doctor: noMember{},
		Control: noControl, Data: noData, Alerts: noAlerts, Reboots: noReboots, Stacks: noStacks, GitDeploys: noGit, ManagedPlugins: noPlugins{}, SwarmPlugins: noPlugins{},
		Log: slog.New(slog.DiscardHandler)}
	a := &attack{t: t, addr: filepath.Join(t.TempDir(), "s"), rows: s.routes()}
	l, err := net.Listen("unix", a.addr)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ctx, l) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return a
}

// send writes to a new connection, which is closed at the end of the test.
func (a *attack) send(parts ...string) net.Conn {
	c, err := net.Dial("unix", a.addr)
	if err != nil {
		a.t.Fatal(err)
	}
	a.t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	for _, p := range parts {
		io.WriteString(c, p) // an error means that the server has disconnected the client
	}
	return c
}

// ask sends a request and returns the status and the error message.
func (a *attack) ask(parts ...string) (int, string) {
	c := a.send(parts...)
	defer c.Close()
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		a.t.Errorf("%.60s: %v", parts[0], err)
		return 0, ""
	}
	var e struct{ Message string }
	if resp.StatusCode >= 400 {
		json.NewDecoder(resp.Body).Decode(&e)
	}
	return resp.StatusCode, e.Message
}

func head(method, path string, body int, more string) string {
	return fmt.Sprintf("%s %s HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: %d\r\n%s\r\n", method, path, body, more)
}

// stretched returns requests to a route that exceed each of its limits by more, or reach it if more is 0. The
// key is the expected error.
func stretched(rt route, more int) map[string][]string {
	method, path := filled(rt.pattern)
	all := map[string][]string{}
	if strings.Contains(rt.pattern, "{") {
		long := strings.Replace(path, "box", strings.Repeat("b", maxPath-len(path)+len("box")+more), 1)
		all[fmt.Sprintf("the path is %d bytes long, more than %d", maxPath+1, maxPath)] = []string{head(method, long, 0, "")}
	}
	said := len(path) + len("Content-Type"+"application/json"+"Content-Length"+"0"+"X-Registry-Auth")
	auth := "X-Registry-Auth: " + strings.Repeat("a", maxHead-said+more) + "\r\n"
	all[fmt.Sprintf("headers are %d bytes long, more than %d", maxHead+1, maxHead)] = []string{head(method, path, 0, auth)}
	unfiltered := path == "/skep/stacks" || path == "/skep/transfers" || path == "/skep/backups" || path == "/skep/alerts" || path == "/skep/problems" ||
		path == "/skep/risks" || path == "/skep/seals" || path == "/skep/follows" || strings.HasPrefix(path, "/info") || strings.HasPrefix(path, "/system") ||
		strings.HasSuffix(path, "/revisions") || strings.HasSuffix(path, "/maintenance") || path == "/skep/removals" || path == "/skep/losses"
	if rt.class == listing && !unfiltered {
		few := `?filters={"label":[""` + strings.Repeat(`,""`, maxFilters-2+more) + `]}`
		all[fmt.Sprintf("%d values are more than %d", maxFilters+1, maxFilters)] = []string{head(method, path+few, 0, "")}
	}
	if rt.maxJSON > 0 {
		body := `{"Nothing":"` + strings.Repeat("x", int(rt.maxJSON)-len(`{"Nothing":""}`)+more) + `"}`
		all[fmt.Sprintf("request body is larger than %d bytes", rt.maxJSON)] = []string{head(method, path, len(body), ""), body}
	}
	if rt.maxJSON > 2*maxValues {
		body := `{"Nothing":[0` + strings.Repeat(",0", maxValues-2+more) + `]}`
		all[fmt.Sprintf("%d values are more than %d", maxValues+1, maxValues)] = []string{head(method, path, len(body), ""), body}
	}
	return all
}

// reachLimits sends requests to each route that reach its limits, and requests that exceed them by one.
func (a *attack) reachLimits() {
	for _, rt := range a.rows {
		for refusal, req := range stretched(rt, 0) {
			if _, msg := a.ask(req...); strings.Contains(msg, "than") {
				a.t.Errorf("%s at the limit: got %s, want no refusal such as %s", rt.pattern, msg, refusal)
			}
		}
		for refusal, req := range stretched(rt, 1) {
			if code, msg := a.ask(req...); code != http.StatusBadRequest || !strings.Contains(msg, refusal) {
				a.t.Errorf("%s one over the limit: %d %.200q, want %q", rt.pattern, code, msg, refusal)
			}
		}
	}
}

// stall sends each route half of the headers, half of a body, and a request whose answer it does not read.
func (a *attack) stall() {
	for _, rt := range a.rows {
		method, path := filled(rt.pattern)
		whole := head(method, path+"?stdout=1&stream=1&all=1", 0, "")
		a.send(whole[:len(whole)/2])
		a.send(whole)
		if rt.maxJSON > 0 {
			a.send(head(method, path, int(rt.maxJSON), ""), strings.Repeat(" ", int(rt.maxJSON/2)))
		}
	}
}

// TestHostileClients: whatever some clients send, hold back and do not read, other clients get answers, and
// the API uses a limited amount of memory.
func TestHostileClients(t *testing.T) {
	a := newAttack(t)
	ctx, end := context.WithCancel(t.Context())
	var ordinary sync.WaitGroup
	defer ordinary.Wait()
	defer end()
	served := func() {
		t.Helper()
		for _, path := range []string{"/_ping", "/containers/json?all=1", "/containers/box/json"} {
			if code, msg := a.ask(head("GET", path, 0, "Connection: close\r\n")); code != http.StatusOK {
				t.Errorf("an ordinary client: %s: %d %s", path, code, msg)
			}
		}
	}
	ordinary.Go(func() {
		for ; ctx.Err() == nil; <-time.After(20 * time.Millisecond) {
			served()
		}
	})
	held := func(by string) {
		t.Helper()
		served()
		var m runtime.MemStats
		for range 5 { // what handlers allocate during a collection survives it, also if it is garbage
			runtime.GC()
			if runtime.ReadMemStats(&m); m.HeapAlloc <= maxMemory {
				break
			}
		}
		t.Logf("%s: %d MB", by, m.HeapAlloc>>20)
		if m.HeapAlloc > maxMemory {
			t.Errorf("%s: all together hold %d MB", by, m.HeapAlloc>>20)
		}
	}

	a.reachLimits()
	held("all that is allowed, and more")
	growing := `{"HostConfig":{"Mounts":[{}` + strings.Repeat(",{}", maxValues/2-10) + `]}}`
	var open []net.Conn
	for range 30 {
		open = append(open, a.send(head("POST", "/containers/create", len(growing), ""), growing))
	}
	held("requests that grow when they are decoded")
	for _, c := range open {
		c.Close()
	}
	a.stall()
	held("a stalled client at each route")

	for range 3 * maxIdle {
		a.send()
	}
	held("silent connections")
	half := "GET /_ping HTTP/1.1\r\nX-Registry-Auth: " + strings.Repeat("a", maxHead)
	for range maxIdle {
		a.send(half)
	}
	held("half heads")
	body := strings.Repeat(" ", huge-1)
	for range 40 {
		a.send(head("POST", "/containers/create", huge, ""), body)
	}
	held("half bodies")
	for range 100 {
		a.send(head("GET", "/containers/json?all=1", 0, ""))
	}
	held("responses that are never read")

	wait := head("POST", "/containers/box/wait", 0, "")
	for range maxOpen[streaming] {
		a.send(wait).Read(make([]byte, 1)) // the server has counted the request once it answers
	}
	if code, msg := a.ask(wait); code != http.StatusServiceUnavailable || !strings.Contains(msg, fmt.Sprint(maxOpen[streaming])) {
		t.Errorf("one stream over the limit: %d %s, want 503 naming the limit", code, msg)
	}
	held("streams")
}

// TestUploadsAreStreamed: the server does not keep archives in memory.
func TestUploadsAreStreamed(t *testing.T) {
	a := newAttack(t)
	const size = 1 << 30
	c := a.send(head("POST", "/images/load", size, ""))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	part := make([]byte, 1<<20)
	for range size / len(part) {
		if _, err := c.Write(part); err != nil {
			t.Fatal(err)
		}
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatal(resp, err)
	}
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > size/4 { // under load the data arrives in smaller pieces
		t.Errorf("%d MB were allocated for an archive that is not kept", got>>20)
	}
}
