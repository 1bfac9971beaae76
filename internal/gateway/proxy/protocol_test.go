package proxy

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

const bothPorts = "r.a.rule=Host('a.test')"

func TestHTTP2AndHTTP3(t *testing.T) {
	f := start(t, secureSite, echo)
	f.await("the UDP port", func() bool { return f.g.altSvc.Load() != nil })
	large := strings.Repeat("x", 1<<20)
	exercise := func(major int, altSvc string) {
		a := f.get("https://a.test/x")
		if f.check(a, 200, "/x", "Alt-Svc: "+altSvc, "Got-X-Real-Ip: 127.0.0.1"); a.ProtoMajor != major {
			t.Errorf("%s, want version %d", a.Proto, major)
		}
		f.check(f.do("POST", "https://a.test/", io.MultiReader(strings.NewReader(large))), 200, "/"+large)
		f.check(f.do("POST", "https://a.test/", strings.NewReader("short")), 200, "/short")
		f.check(f.get("https://a.test/?a HTTP/1.1"), 400, "")
	}
	exercise(2, `h3=":`+f.g.ports.https+`"; ma=86400`)
	f.client.CloseIdleConnections()
	f.useHTTP3()
	exercise(3, "")
}

// useHTTP3 makes the client open a new QUIC connection for its next requests.
func (f *fixture) useHTTP3() {
	transport := &http3.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		Dial: func(ctx context.Context, _ string, config *tls.Config, options *quic.Config) (*quic.Conn, error) {
			return quic.DialAddr(ctx, "127.0.0.1:"+f.g.ports.https, config, options)
		},
	}
	f.Cleanup(func() { transport.Close() })
	f.client.Transport = transport
}

func TestQUICConnectionsBeyondTheLimitAreClosed(t *testing.T) {
	f := start(t, secureSite, says("ok"), func(g *Gateway) { g.bounds.connections = 1 })
	f.await("the UDP port", func() bool { return f.g.altSvc.Load() != nil })
	f.useHTTP3()
	f.check(f.get("https://a.test/"), 200, "ok")
	f.useHTTP3()
	if resp, err := f.client.Get("https://a.test/"); err == nil {
		resp.Body.Close()
		t.Errorf("the second connection got %s", resp.Status)
	}
}

func TestResponsesAreStreamed(t *testing.T) {
	next := make(chan struct{})
	f := start(t, bothPorts, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/length" {
			w.Header().Set("Content-Length", "2")
		}
		io.WriteString(w, "a")
		w.(http.Flusher).Flush()
		<-next
		if r.URL.Path == "/broken" {
			panic(http.ErrAbortHandler)
		}
		io.WriteString(w, "b")
		w.Header().Set(http.TrailerPrefix+"Sum", "ab")
	})
	for _, url := range []string{"http://a.test/", "https://a.test/", "http://a.test/length", "http://a.test/broken", "https://a.test/broken"} {
		resp := must(f.client.Get(url))
		must(resp.Body.Read(make([]byte, 1)))
		next <- struct{}{}
		switch a := readAnswer(resp, nil); resp.Request.URL.Path {
		case "/broken":
			f.check(a, 0, "")
		case "/length":
			f.check(a, 200, "b")
		default:
			if f.check(a, 200, "b"); a.Trailer.Get("Sum") != "ab" {
				t.Errorf("%s: trailers %v", url, a.Trailer)
			}
		}
	}
}

func TestBodiesFlowInBothDirectionsAtOnce(t *testing.T) {
	f := start(t, bothPorts, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		for buf := make([]byte, 1); ; w.Write(buf) {
			w.(http.Flusher).Flush()
			if n, _ := r.Body.Read(buf); n == 0 {
				return
			}
		}
	})
	for _, url := range []string{"http://a.test/", "https://a.test/"} {
		body, send := io.Pipe()
		go io.WriteString(send, "a")
		resp := must(f.client.Post(url, "", body))
		must(resp.Body.Read(make([]byte, 1)))
		io.WriteString(send, "b")
		send.Close()
		f.check(readAnswer(resp, nil), 200, "b")
	}
}

func TestRequestsCannotBeSmuggled(t *testing.T) {
	f := start(t, plainSite, echo)
	const hidden = "GET /hidden HTTP/1.1\r\n\r\n"
	f.check(f.connect().send("GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Content-Length\r\nContent-Length: 24\r\n\r\n"+hidden), 200, "/"+hidden)
	f.check(f.connect().send("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n18\r\n"+hidden+"\r\n0\r\n\r\n"),
		200, "/"+hidden, "Got-Content-Length: ")
	f.check(f.connect().send("POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n"), 400, "")
	f.check(f.connect().send("GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"), 200, "/", "Got-Upgrade: ")
	f.check(f.connect().send("CONNECT a.test:80 HTTP/1.1\r\nHost: a.test\r\n\r\n"), 405, "")
	cut := f.connect()
	io.WriteString(cut, "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 2\r\n\r\nx")
	cut.CloseWrite()
	f.check(cut.send(""), 400, "")
	c := f.connect()
	f.check(c.send("POST / HTTP/1.1\r\nHost: a.test\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"), 100, "")
	f.check(c.send("x"), 200, "/x")
}

func TestHeadersAndIdleConnectionsAreBounded(t *testing.T) {
	f := start(t, plainSite, echo, func(g *Gateway) { g.bounds.header, g.bounds.idle = 500*time.Millisecond, 50*time.Millisecond })
	f.check(f.get("http://a.test/", "Large: "+strings.Repeat("x", 2*maxRequestHeader)), 431, "")
	slow, idle := f.connect(), f.connect()
	io.WriteString(slow, "GET / HTTP/1.1\r\n")
	f.check(idle.send(rawGet), 200, "/")
	for _, c := range []rawConn{slow, idle} {
		if _, err := io.ReadAll(c); err != nil {
			t.Error(err)
		}
	}
}

func TestGRPC(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	task, server, checks := f.silentTask(), grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(server, checks)
	go server.Serve(f.listenAs(task))
	defer server.Stop()
	f.set(f.service("web", bothPorts, task))
	for target, transport := range map[string]credentials.TransportCredentials{
		"a.test:80": insecure.NewCredentials(), "a.test:443": credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}),
	} {
		conn := must(grpc.NewClient("passthrough:///"+target, grpc.WithTransportCredentials(transport),
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return f.dial(ctx, "", address) })))
		defer conn.Close()
		client := healthpb.NewHealthClient(conn)
		if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
			t.Errorf("%s: %v", target, err)
		}
		if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{Service: target}); status.Code(err) != codes.NotFound {
			t.Errorf("%s: a response with trailers only: %v", target, err)
		}
		stream := must(client.Watch(t.Context(), &healthpb.HealthCheckRequest{Service: target}))
		must(stream.Recv())
		checks.SetServingStatus(target, healthpb.HealthCheckResponse_SERVING)
		if got := must(stream.Recv()).Status; got != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("%s: streamed %v", target, got)
		}
	}
}

// echoMessages sends messages back, and closes with code 4001 after the message "close".
func echoMessages(w http.ResponseWriter, r *http.Request) {
	conn := must(websocket.Accept(w, r, nil))
	defer conn.CloseNow()
	conn.SetReadLimit(-1)
	for {
		kind, message, err := conn.Read(context.Background())
		if err != nil || string(message) == "close" {
			conn.Close(4001, "asked to")
			return
		}
		conn.Write(context.Background(), kind, message)
	}
}

func TestWebSocket(t *testing.T) {
	f := start(t, bothPorts, echoMessages)
	ctx := t.Context()
	for _, url := range []string{"ws://a.test/", "wss://a.test/"} {
		conn, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: f.client})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.CloseNow()
		conn.SetReadLimit(-1)
		for _, size := range []int{0, 1, 125, 126, 65535, 65536, 4 << 20} {
			message := make([]byte, size)
			rand.Read(message)
			fragments := must(conn.Writer(ctx, websocket.MessageBinary))
			fragments.Write(message[:size/3])
			fragments.Write(message[size/3:])
			fragments.Close()
			if _, got, err := conn.Read(ctx); err != nil || !bytes.Equal(got, message) {
				t.Fatalf("%s: %d of %d bytes, error %v", url, len(got), size, err)
			}
		}
		conn.Write(ctx, websocket.MessageText, []byte("close"))
		if _, _, err := conn.Read(ctx); websocket.CloseStatus(err) != 4001 {
			t.Errorf("%s: %v", url, err)
		}
	}
}

const rawUpgrade = "GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"

// echoAfterEOF switches protocols, reads to the end, and then sends everything back.
func echoAfterEOF(w http.ResponseWriter, _ *http.Request) {
	conn, buffered, _ := http.NewResponseController(w).Hijack()
	defer conn.Close()
	io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
	all, _ := io.ReadAll(buffered)
	conn.Write(all)
}

func TestUpgradesPassEarlyDataAndHalfCloses(t *testing.T) {
	f := start(t, plainSite, echoAfterEOF)
	c := f.connect()
	f.check(c.send(rawUpgrade+"early "), 101, "", "Upgrade: tcp")
	io.WriteString(c, "late")
	c.CloseWrite()
	if got, err := io.ReadAll(c.reader); string(got) != "early late" {
		t.Errorf("%q, error %v", got, err)
	}
}
