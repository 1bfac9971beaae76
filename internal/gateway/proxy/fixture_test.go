package proxy

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

// fixture is a running gateway, with a fake daemon and fake certificates.
type fixture struct {
	kept sync.Map // feed.KeptRequest by id
	*testing.T
	g       *Gateway
	client  *http.Client
	stop    context.CancelFunc
	stopped chan struct{}

	updates  chan *feed.Update // nil breaks the stream
	done     chan struct{}     // an update is applied
	version  uint64
	services map[string]feed.Service // by id, with their labels
	applied  atomic.Pointer[string]  // the last arguments of Applied, as in "2 [task1]"
	reports  chan feed.Load
	managed  atomic.Pointer[map[string]string]
	cert     tls.Certificate

	port  uint16 // of all tasks, which have their own addresses on the loopback
	tasks byte
}

func newFixture(t *testing.T, options ...func(*Gateway)) *fixture {
	f := &fixture{T: t, updates: make(chan *feed.Update), done: make(chan struct{}), stopped: make(chan struct{}), reports: make(chan feed.Load, 100)}
	reserved := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { reserved.Close() })
	f.port = uint16(reserved.Addr().(*net.TCPAddr).Port)
	key, template := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), &x509.Certificate{}
	f.cert = tls.Certificate{Certificate: [][]byte{must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))}, PrivateKey: key}

	f.g = New(Config{Source: f, Certificates: f, HTTP: "127.0.0.1:0", HTTPS: "127.0.0.1:0", Metrics: "127.0.0.1:0"})
	f.g.bounds.handshakes, f.g.bounds.lastCall = 0, 0
	for _, option := range options {
		option(f.g)
	}
	f.client = &http.Client{
		Timeout:       10 * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: f.dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true, DisableCompression: true,
		},
	}
	var ctx context.Context
	ctx, f.stop = context.WithCancel(context.Background())
	go func() {
		defer close(f.stopped)
		if err := f.g.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() {
		f.client.CloseIdleConnections()
		f.stop()
		<-f.stopped
	})
	return f
}

// start runs a gateway with the service "web", which has the given labels and one task.
func start(t *testing.T, labels string, h http.HandlerFunc, options ...func(*Gateway)) *fixture {
	t.Parallel()
	f := newFixture(t, options...)
	f.set(f.service("web", labels, f.task(h)))
	return f
}

const (
	plainSite  = "skep.http.host=a.test\nskep.http.tls=off\n"
	secureSite = "skep.http.host=a.test\n"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (f *fixture) Watch(ctx context.Context, apply func(feed.Update)) error {
	for {
		select {
		case u := <-f.updates:
			if u == nil {
				return errors.New("the daemon has stopped")
			}
			apply(*u)
			f.done <- struct{}{}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *fixture) Keep(_ context.Context, requests []feed.KeptRequest) error {
	for _, r := range requests {
		f.kept.Store(r.ID, r)
	}

	return nil
}

func (f *fixture) Checked(context.Context, feed.SiteAnswer) error { return nil }

func (f *fixture) Applied(_ context.Context, version uint64, busy []string) error {
	f.applied.Store(new(fmt.Sprint(version, busy)))
	return nil
}

func (f *fixture) awaitApplied(want string) {
	f.Helper()
	f.await("the acknowledgement "+want, func() bool {
		got := f.applied.Load()
		return got != nil && *got == want
	})
}

func (f *fixture) Report(_ context.Context, loads []feed.Load) error {
	for _, load := range loads {
		f.reports <- load
	}
	return nil
}

func (f *fixture) Manage(names map[string]string)                                { f.managed.Store(&names) }
func (f *fixture) SetOwn([]feed.Certificate)                                     {}
func (f *fixture) StorageChanged(uint64)                                         {}
func (f *fixture) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &f.cert, nil }

func (f *fixture) HandleChallenge(w http.ResponseWriter, r *http.Request) bool {
	known := strings.HasSuffix(r.URL.Path, "/token")
	if known {
		io.WriteString(w, "proof")
	}
	return known
}

// compile applies an update to f.services, and returns them all with their routes, as a leader does.
func (f *fixture) compile(u feed.Update) []feed.Service {
	if u.Complete || f.services == nil {
		f.services = map[string]feed.Service{}
	}
	for _, id := range u.Removed {
		delete(f.services, id)
	}
	for _, s := range u.Services {
		f.services[s.ID] = s
	}

	all := slices.SortedFunc(maps.Values(f.services), func(a, b feed.Service) int {
		return cmp.Or(a.Created.Compare(b.Created), strings.Compare(a.ID, b.ID))
	})
	var sources []route.Source
	for _, s := range all {
		config := route.Parse(s.Name, parseLabels(string(s.Compiled)))
		sources = append(sources, route.Source{ID: s.ID, Config: config, Port: f.port})
	}

	compiled := route.Compile(f.g.config.Routing, sources)
	for i, s := range all {
		all[i].Compiled = compiled[s.ID].Encode()
	}
	return all
}

func (f *fixture) update(u feed.Update) {
	u.Services = f.compile(u)
	f.version++
	u.Version = f.version
	f.updates <- &u
	<-f.done
}

// set adds or changes services. The first call starts the gateway.
func (f *fixture) set(services ...feed.Service) {
	f.update(feed.Update{Complete: f.version == 0, Services: services})
	select {
	case <-f.g.Listening():
	case <-f.stopped:
		f.FailNow()
	}
}

// service returns a service that has the text of its labels in the field Compiled, until fixture.compile replaces that.
func (f *fixture) service(name, labels string, tasks ...feed.Backend) feed.Service {
	return feed.Service{ID: name, Name: name, Backends: tasks, Compiled: []byte(labels)}
}

// parseLabels reads lines NAME=VALUE. The prefixes r., m. and s. stand for those of Traefik's routers, middlewares and
// services, and ¶ for a line end in a value.
func parseLabels(text string) map[string]string {
	labels := map[string]string{}
	for line := range strings.Lines(strings.TrimSpace(text)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if kind, short := map[string]string{"r.": "routers", "m.": "middlewares", "s.": "services"}[key[:2]]; short {
			key = "traefik.http." + kind + key[1:]
		}
		labels[key] = strings.NewReplacer("'", "`", "¶", "\n").Replace(value)
	}

	return labels
}

// silentTask returns a task that does not listen.
func (f *fixture) silentTask() feed.Backend {
	f.tasks++
	return feed.Backend{Task: fmt.Sprint("task", f.tasks), Addr: netip.AddrFrom4([4]byte{127, 0, 1, f.tasks})}
}

func (f *fixture) listenAs(task feed.Backend) net.Listener {
	l := must(net.Listen("tcp", netip.AddrPortFrom(task.Addr, f.port).String()))
	f.Cleanup(func() { l.Close() })
	return l
}

func (f *fixture) serveOn(l net.Listener, server *http.Server) {
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go server.Serve(l)
	f.Cleanup(func() { server.Close() })
}

func (f *fixture) task(h http.HandlerFunc) feed.Backend {
	task := f.silentTask()
	f.serveOn(f.listenAs(task), &http.Server{Handler: h})
	return task
}

// rawTask calls serve for each request, with the number of the request on its connection.
func (f *fixture) rawTask(serve func(conn net.Conn, r *http.Request, n int)) feed.Backend {
	task := f.silentTask()
	l := f.listenAs(task)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				reader := bufio.NewReader(conn)
				for n := 1; ; n++ {
					r, err := http.ReadRequest(reader)
					if err != nil {
						return
					}
					io.Copy(io.Discard, r.Body)
					serve(conn, r, n)
				}
			}()
		}
	}()
	return task
}

func says(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }
}

// echo answers with the target and the body of the request, and with its headers as Got-….
func echo(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	for name, values := range r.Header {
		w.Header()["Got-"+name] = values
	}
	w.Header().Set("Got-Host", r.Host)
	w.Header().Set("Got-Proto", r.Proto)
	w.Header().Set("Got-From", r.RemoteAddr)
	io.WriteString(w, r.RequestURI+string(body))
}

// dial connects to the gateway, whichever host is asked for.
func (f *fixture) dial(ctx context.Context, _, address string) (net.Conn, error) {
	port := f.g.ports.http
	if strings.HasSuffix(address, ":443") {
		port = f.g.ports.https
	}
	return new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+port)
}

// answer is a response with its body. Its status is 0 after an error, which is then the body.
type answer struct {
	http.Response
	body string
}

// do sends a request with headers of the form "Name: value".
func (f *fixture) do(method, url string, body io.Reader, headers ...string) answer {
	req := must(http.NewRequest(method, url, body))
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header[name] = append(req.Header[name], value)
	}
	return readAnswer(f.client.Do(req))
}

func readAnswer(resp *http.Response, err error) answer {
	if err != nil {
		return answer{body: err.Error()}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return answer{body: err.Error()}
	}
	return answer{*resp, string(text)}
}

func (f *fixture) get(url string, headers ...string) answer { return f.do("GET", url, nil, headers...) }

func (f *fixture) getLater(url string) <-chan answer {
	c := make(chan answer, 1)
	go func() { c <- f.get(url) }()
	return c
}

// check compares the status, the body of a success, and headers of the form "Name: value".
func (f *fixture) check(a answer, status int, body string, headers ...string) {
	f.Helper()
	if a.StatusCode != status || status == 200 && a.body != body {
		f.Errorf("got %d %.200q, want %d %.200q", a.StatusCode, a.body, status, body)
	}
	for _, header := range headers {
		name, want, _ := strings.Cut(header, ": ")
		if got := strings.Join(a.Header.Values(name), "|"); got != want {
			f.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

// rawConn is a connection of a client that writes its requests itself.
type rawConn struct {
	*net.TCPConn
	reader *bufio.Reader
}

func (f *fixture) connect() rawConn {
	conn := must(f.dial(f.Context(), "", "")).(*net.TCPConn)
	f.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	return rawConn{conn, bufio.NewReader(conn)}
}

const rawGet = "GET / HTTP/1.1\r\nHost: a.test\r\n\r\n"

func (c rawConn) send(request string) answer {
	io.WriteString(c, request)
	return readAnswer(http.ReadResponse(c.reader, nil))
}

func (f *fixture) await(what string, done func() bool) {
	f.Helper()
	for end := time.Now().Add(10 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			f.Fatal("timeout waiting for", what)
		}
	}
}

// gate holds requests for /slow until open is called.
type gate struct {
	arrived, opened chan struct{}
	open            func()
}

func newGate() *gate {
	g := &gate{arrived: make(chan struct{}, 100), opened: make(chan struct{})}
	g.open = sync.OnceFunc(func() { close(g.opened) })
	return g
}

func (g *gate) serve(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/slow" {
		g.arrived <- struct{}{}
		select {
		case <-g.opened:
		case <-r.Context().Done():
		}
	}
	io.WriteString(w, "old")
}

func (f *fixture) taskPort() string { return fmt.Sprint(f.port) }
