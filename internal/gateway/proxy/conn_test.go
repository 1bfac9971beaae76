package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// fault is what goes wrong in a request. A server that stalls sends the rest of its response when the next request
// arrives on the connection, which is the worst moment.
type fault string

const (
	noFault         fault = "none"
	closeAfter      fault = "the server closes after the response, unannounced"
	closeEarly      fault = "the server closes within the response"
	announceClose   fault = "the server announces a close, and sends a second response instead"
	surplus         fault = "the server sends a second response with the first"
	stallInHeader   fault = "the server stalls in the header, and the client cancels"
	stallAndCancel  fault = "the server stalls in the body, and the client cancels"
	stallAndAbandon fault = "the server stalls in the body, and the client closes it"
	cancelAtEnd     fault = "the client cancels after the last byte"
)

// script is a request and the behaviour of both sides.
type script struct {
	id, method string
	payload    []byte
	fault      fault
	now, later string // what the server sends at once, and before its next response
	readLimit  int64  // bytes of the body after which the client stops reading
}

// newScript returns a random script. The end of each body is itself a response, so a client that gets the rest of
// another's body can parse it.
func newScript(id string, random *rand.Rand) *script {
	const stray = "HTTP/1.1 200 OK\r\nId: stray\r\nContent-Length: 5\r\n\r\nstray"
	faults := []fault{
		noFault, noFault, noFault, closeAfter, closeEarly, announceClose, surplus, stallInHeader, stallAndCancel, stallAndAbandon, cancelAtEnd,
	}
	s := &script{id: id, method: http.MethodGet, fault: faults[random.IntN(len(faults))], readLimit: 1 << 20}
	// A long body is read past the connection's buffer, so that data after it stays in the socket.
	start := id + strings.Repeat(".", []int{0, 100, 3900 + random.IntN(200), 12_000}[random.IntN(4)])
	head := "HTTP/1.1 200 OK\r\nId: " + id + "\r\n"
	if random.IntN(4) == 0 {
		head = "HTTP/1.1 103 Early Hints\r\n\r\n" + head
	}
	if s.fault == announceClose {
		head += "Connection: close\r\n"
	}
	end := stray
	if random.IntN(2) == 0 {
		head += fmt.Sprintf("Content-Length: %d\r\n\r\n", len(start+end))
	} else {
		head += "Transfer-Encoding: chunked\r\n\r\n"
	}
	body := start + end
	if strings.Contains(head, "chunked") {
		end += "\r\n0\r\n\r\n"
		body = fmt.Sprintf("%x\r\n%s%s", len(body), start, end)
	}
	switch stallsInBody := s.fault == stallAndCancel || s.fault == stallAndAbandon; {
	case random.IntN(4) == 0:
		s.method, s.payload = http.MethodPost, []byte(id)
	case random.IntN(4) == 0 && !stallsInBody:
		s.method, body = http.MethodHead, ""
	}

	s.now = head + body
	cut := len(s.now)
	switch s.fault {
	case closeEarly:
		s.now = s.now[:random.IntN(2)*random.IntN(cut)]
		return s
	case announceClose:
		s.later = stray
		return s
	case surplus:
		s.now += stray
		return s
	case stallInHeader:
		cut = random.IntN(2) * random.IntN(len(head))
	case stallAndCancel, stallAndAbandon:
		cut, s.readLimit = cut-len(end), int64(len(start))
		if strings.Contains(head, "chunked") {
			s.readLimit = 0 // net/http reads on to the end of a chunk
		}
	}
	s.now, s.later = s.now[:cut], s.now[cut:]
	return s
}

// outcome is what a client gets.
type outcome struct {
	id, body string
	failed   bool
}

// scriptedServer answers each request as its script says.
type scriptedServer struct {
	address  string
	requests sync.Map // of openRequest, by path
	reused   atomic.Int64
}

type openRequest struct {
	*script
	cancel func()
}

func newScriptedServer(t *testing.T) *scriptedServer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	server := &scriptedServer{address: l.Addr().String()}
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go server.serve(conn)
		}
	}()
	return server
}

func (server *scriptedServer) serve(conn net.Conn) {
	defer conn.Close()
	reader, pending := bufio.NewReader(conn), ""
	for n := 0; ; n++ {
		r, err := http.ReadRequest(reader)
		if err != nil {
			return
		}
		if n > 0 {
			server.reused.Add(1)
		}
		value, _ := server.requests.Load(r.URL.Path)
		open := value.(openRequest)
		if payload, _ := io.ReadAll(r.Body); !bytes.Equal(payload, open.payload) {
			return
		}
		io.WriteString(conn, pending+open.now)
		pending = open.later
		switch open.fault {
		case closeAfter, closeEarly:
			return
		case stallInHeader:
			open.cancel()
		}
	}
}

// play sends the request of a script with a client's round trip.
func (server *scriptedServer) play(ctx context.Context, s *script, roundTrip func(*http.Request) (*http.Response, error)) outcome {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	server.requests.Store("/"+s.id, openRequest{s, cancel})
	req, _ := http.NewRequestWithContext(ctx, s.method, "http://"+server.address+"/"+s.id, bytes.NewReader(s.payload))
	resp, err := roundTrip(req)
	if err != nil {
		return outcome{failed: true}
	}
	defer resp.Body.Close()
	var body strings.Builder
	_, err = io.Copy(&body, io.LimitReader(resp.Body, s.readLimit)) // in large pieces, as the proxy does
	switch s.fault {
	case stallAndCancel:
		cancel()
		_, err = io.Copy(io.Discard, resp.Body)
	case cancelAtEnd:
		cancel()
	}
	return outcome{resp.Header.Get("Id"), body.String(), err != nil}
}

type noHints struct{}

func (noHints) sendHints(http.Header) {}

// TestKeptConnectionsGiveEachClientItsOwnResponse compares a connPool that several clients share with an
// http.Transport that has a new connection for each request, and so cannot confuse responses.
func TestKeptConnectionsGiveEachClientItsOwnResponse(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			reference, transport := newScriptedServer(t), &http.Transport{DisableKeepAlives: true}
			server := newScriptedServer(t)
			pool := &connPool{alive: t.Context(), address: server.address}
			defer pool.closeIdle(0)
			var clients sync.WaitGroup
			for client := range uint64(1) << seed {
				clients.Go(func() {
					random := rand.New(rand.NewPCG(seed, client))
					for n := range 240 >> seed {
						s := newScript(fmt.Sprint(client, "-", n), random)
						want := reference.play(t.Context(), s, transport.RoundTrip)
						got := server.play(t.Context(), s, func(r *http.Request) (*http.Response, error) {
							for { // a close may still be on its way when the next request is sent
								if resp, err := pool.roundTrip(outgoing{r, r.Host, s.payload, noHints{}}); !errors.Is(err, errNoResponse) {
									return resp, err
								}
							}
						})
						if got != want {
							t.Errorf("%s %s (fault: %s): got %d bytes for %q, failed: %v; want %d for %q, failed: %v",
								s.method, s.id, s.fault, len(got.body), got.id, got.failed, len(want.body), want.id, want.failed)
							return
						}
					}
				})
			}
			clients.Wait()
			if server.reused.Load() == 0 {
				t.Error("no connection was used twice")
			}
		})
	}
}
