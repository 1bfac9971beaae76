// Package dns answers DNS queries in containers' network namespaces. Names resolves those about the
// container's networks, and all others are forwarded to DNS servers. It stores no names itself.
package dns

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netns"
	"golang.org/x/net/netutil"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/nft"
)

const (
	tableNames = "skep-names"
	// namesPort is the port on which the resolver listens, so that the container can use port 53. It is
	// outside the range of ephemeral ports.
	namesPort = 61053
	// namesTTL is short, since a container's address may change.
	namesTTL = 1
	// shutdownTimeout limits how long queries are still answered when the daemon ends.
	shutdownTimeout = 2 * time.Second
	// firstQuery is how long a client that has just connected may take to send its query when the daemon ends.
	firstQuery = 50 * time.Millisecond
	// A query waits at most maxPending for names that this daemon does not know yet, which is less than the timeout of
	// clients. It does so only until startup has passed, so that other names resolve quickly if no manager answers.
	maxPending = 4 * time.Second
	startup    = 20 * time.Second
	// maxQuery is the largest query over UDP, which EDNS announces to clients.
	maxQuery = 1232

	// Limits on forwarded queries without an answer yet: each container has ownForwards, and all share
	// sharedForwards, of which one container gets at most half. So a container cannot block the others.
	ownForwards    = 8
	sharedForwards = 256
	// maxConns limits the TCP connections of a container to its resolver.
	maxConns = 64
)

// Addr is the resolver's address in containers.
var Addr = netip.MustParseAddr("127.0.0.11")

// Names resolves names in the networks of containers.
type Names interface {
	// Addrs resolves a name for a container, or returns false if none of its networks has it.
	Addrs(container, name string) ([]netip.Addr, bool)
	// Name returns the name of an address in one of a container's networks.
	Name(container string, a netip.Addr) (string, bool)
	// Fallback returns what to do with a query for a name that no network of a container has.
	Fallback(container, name string) Fallback
	// Pending returns nil if the names of a container's networks are known. Otherwise the channel is closed when
	// they are.
	Pending(container string) <-chan struct{}
	// Upstreams returns the DNS servers to which a container's queries are forwarded.
	Upstreams(container string) Upstreams
}

// Fallback says what to do with a query for a name that no network of a container has.
type Fallback int

const (
	Forward  Fallback = iota // forward it to DNS servers
	NotFound                 // answer that the name does not exist
	Fail                     // answer with a server failure: the name may exist, but is not known yet
)

// Resolver answers DNS queries in containers' network namespaces.
type Resolver struct {
	// Store must be set before Open. If it is nil, queries are refused while no daemon runs.
	Store SocketStore

	names           Names
	log             *slog.Logger
	started         time.Time
	host            netns.NsHandle
	forwards        chan struct{} // one token for each shared forward in use
	nextServerDelay time.Duration // after which the next server is queried as well
	rotation        atomic.Uint32 // counts queries, for the option rotate

	mu      sync.Mutex
	serving map[string]*nameServer // by container
}

// nameServer is the resolver in one container.
type nameServer struct {
	sockets *sockets
	servers []*dns.Server
	cancel  context.CancelFunc // ends its forwarded queries
	done    sync.WaitGroup
}

// client limits the forwarded queries of one container.
type client struct {
	container   string
	own, shared chan struct{} // semaphores for its ownForwards and for its half of sharedForwards
}

func newClient(container string) *client {
	return &client{container, make(chan struct{}, ownForwards), make(chan struct{}, sharedForwards/2)}
}

// admit reserves a slot for a forwarded query, or returns nil if the limits are reached.
func (r *Resolver) admit(a *client) (release func()) {
	select {
	case a.own <- struct{}{}:
		return func() { <-a.own }
	default:
	}
	select {
	case a.shared <- struct{}{}:
	default:
		return nil
	}
	select {
	case r.forwards <- struct{}{}:
		return func() { <-r.forwards; <-a.shared }
	default:
		<-a.shared
		return nil
	}
}

// New returns a Resolver that forwards queries from the namespace host.
func New(names Names, host netns.NsHandle, log *slog.Logger) *Resolver {
	return &Resolver{names: names, log: log, started: time.Now(), host: host, forwards: make(chan struct{}, sharedForwards),
		nextServerDelay: nextServerDelay, serving: map[string]*nameServer{}}
}

// Open starts to answer queries in the namespace ns of a container. It is idempotent.
func (r *Resolver) Open(container string, ns netns.NsHandle) error {
	r.mu.Lock()
	already := r.serving[container] != nil
	r.mu.Unlock()
	if already {
		return nil
	}
	socks, err := r.openSockets(ns)
	if err != nil {
		return fmt.Errorf("resolver: %w", err)
	}
	udp, tcp := socks.udp, socks.tcp
	err = redirectNames(ns, udp.LocalAddr().(*net.UDPAddr).AddrPort(), tcp.Addr().(*net.TCPAddr).AddrPort())
	if err != nil {
		socks.close()
		return fmt.Errorf("resolver: %w", err)
	}
	if r.Store != nil {
		r.Store.Put(socks.name, udp, tcp)
	}
	from := newClient(container)
	ctx, cancel := context.WithCancel(context.Background())
	h := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) { r.serve(ctx, from, w, q) })
	s := &nameServer{sockets: socks, cancel: cancel, servers: []*dns.Server{{PacketConn: udp, UDPSize: maxQuery, Handler: h},
		{Listener: netutil.LimitListener(tcp, maxConns), Handler: h}}}
	for _, srv := range s.servers {
		up := make(chan struct{})
		srv.NotifyStartedFunc = func() { close(up) }
		s.done.Add(1)
		go func() {
			defer s.done.Done()
			if err := srv.ActivateAndServe(); err != nil {
				r.log.Debug("resolver ended", "container", container, "err", err)
			}
		}()
		<-up // a server that does not serve yet cannot be shut down
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.serving[container] = s
	return nil
}

// Close stops answering queries of a container that has ended. Forwarded queries fail at once.
func (r *Resolver) Close(container string) {
	r.mu.Lock()
	s := r.serving[container]
	delete(r.serving, container)
	r.mu.Unlock()
	if s == nil {
		return
	}
	if r.Store != nil {
		r.Store.Remove(s.sockets.name)
	}
	s.cancel()
	r.end(container, s)
}

// CloseAll stops to answer queries in all containers, which run on. Queries in progress have shutdownTimeout
// to be answered, and later ones wait in the Store's sockets for the next daemon.
func (r *Resolver) CloseAll() {
	r.mu.Lock()
	all := r.serving
	r.serving = map[string]*nameServer{}
	r.mu.Unlock()
	var done sync.WaitGroup
	for container, s := range all {
		done.Go(func() {
			_ = s.sockets.tcp.Close() // further connections wait for the next daemon
			<-time.After(firstQuery)
			r.end(container, s)
		})
	}
	done.Wait()
}

// end accepts no more queries and waits until those in progress have been answered.
func (r *Resolver) end(container string, s *nameServer) {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	for _, srv := range s.servers {
		if err := srv.ShutdownContext(ctx); err != nil {
			r.log.Debug("resolver is slow to end", "container", container, "err", err)
		}
	}
	s.cancel()
	s.done.Wait()
}

// redirectNames redirects the container's queries from port 53 to the sockets.
func redirectNames(ns netns.NsHandle, udp, tcp netip.AddrPort) error {
	c := nft.On(ns)
	defer c.Close()
	b := c.Batch()
	out := b.BaseChain(b.RecreateTable(nft.IP4, tableNames), "output", nft.OutputNAT)
	for proto, to := range map[uint8]netip.AddrPort{unix.IPPROTO_UDP: udp, unix.IPPROTO_TCP: tcp} {
		b.Rule(out, nft.Is(nft.Dest, Addr), nft.Transport(proto), nft.ToPort(53), nft.DNAT(to))
	}
	return b.Commit()
}

// serve answers one query.
func (r *Resolver) serve(ctx context.Context, from *client, w dns.ResponseWriter, q *dns.Msg) {
	_, overTCP := w.RemoteAddr().(*net.TCPAddr)
	if err := w.WriteMsg(r.reply(ctx, from, q, overTCP)); err != nil {
		r.log.Debug("answer not sent", "container", from.container, "err", err)
	}
}

// reply answers a query. The answer has an EDNS record if the query has one (RFC 6891, 6.1.1), and is
// truncated to the size that the client accepts.
func (r *Resolver) reply(ctx context.Context, from *client, q *dns.Msg, overTCP bool) *dns.Msg {
	size, opt := dns.MinMsgSize, q.IsEdns0()
	var a *dns.Msg
	if opt != nil && opt.Version() != 0 {
		a = new(dns.Msg).SetRcode(q, dns.RcodeBadVers)
	} else {
		a = r.answer(ctx, from, q, overTCP)
	}
	if opt != nil {
		size = max(size, int(opt.UDPSize()))
		if a.IsEdns0() == nil {
			a.SetEdns0(maxQuery, opt.Do())
		}
	}
	if !overTCP {
		a.Truncate(size)
	}
	return a
}

func (r *Resolver) answer(ctx context.Context, from *client, q *dns.Msg, overTCP bool) *dns.Msg {
	container := from.container
	if q.Opcode != dns.OpcodeQuery || len(q.Question) != 1 {
		return new(dns.Msg).SetRcode(q, dns.RcodeNotImplemented)
	}
	r.awaitNames(ctx, from)
	question := q.Question[0]
	name := strings.TrimSuffix(strings.ToLower(question.Name), ".")
	if question.Qclass == dns.ClassINET {
		if question.Qtype == dns.TypePTR {
			if addr, ok := FromArpa(name); ok {
				if known, ok := r.names.Name(container, addr); ok {
					return ptrReply(q, known)
				}
			}
		} else if addrs, ok := r.names.Addrs(container, name); ok {
			return addrReply(q, addrs)
		}
	}
	switch r.names.Fallback(container, name) {
	case Fail:
		return new(dns.Msg).SetRcode(q, dns.RcodeServerFailure)
	case NotFound:
		return new(dns.Msg).SetRcode(q, dns.RcodeNameError)
	}
	release := r.admit(from)
	if release == nil { // the container has too many queries in progress
		return new(dns.Msg).SetRcode(q, dns.RcodeServerFailure)
	}
	defer release()
	return r.forward(ctx, r.names.Upstreams(container), q, overTCP)
}

// awaitNames waits while a daemon that has just started does not know the names in a container's networks. Any name
// may be an alias in one of them, for which an upstream server would answer NXDOMAIN.
func (r *Resolver) awaitNames(ctx context.Context, from *client) {
	if time.Since(r.started) > startup {
		return
	}
	known := r.names.Pending(from.container)
	if known == nil {
		return
	}
	release := r.admit(from) // waiting queries count towards the limits of forwarded ones
	if release == nil {
		return
	}
	defer release()
	select {
	case <-known:
	case <-time.After(maxPending):
	case <-ctx.Done():
	}
}
