package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/telemetry/history"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// Agent runs what managers assign to the node.
type Agent interface {
	// Assign applies items: the whole set if complete is set, otherwise changes. It returns when
	// the node's networks follow them. Idempotent.
	Assign(ctx context.Context, complete bool, items []nodeapi.Item) error
	// Statuses returns the status of every task of the node, by task id.
	Statuses() map[string]cluster.Status
	// Changed signals changes of Statuses. Signals merge. Only one goroutine may read the channel.
	Changed() <-chan struct{}
}

// StreamHandler handles a request from a manager: it decodes the request and sends data until it
// is done or ctx ends.
type StreamHandler func(ctx context.Context, decode func(any) error, send func([]byte) error) error

// Timeouts and intervals of the client.
const (
	minRetry      = 100 * time.Millisecond
	maxRetry      = 3 * time.Second
	answerTimeout = 3 * time.Second  // for the answer to a heartbeat
	checkTimeout  = time.Second      // for that answer if the manager is suspected to be down
	sessionOpen   = 8 * time.Second  // for the first message of a session
	failedFor     = 10 * time.Second // how long a manager is tried last after a failure
	// statusInterval limits how often a node sends statuses after a burst of statusBurst. Managers
	// limit the rate of messages, and heartbeats would be delayed.
	statusInterval = 50 * time.Millisecond
	statusBurst    = 500                    // messages
	suspendedFor   = 100 * time.Millisecond // if a timeout is noticed later than this, this host was suspended
)

// ClientConfig configures a Client.
type ClientConfig struct {
	Identity *pki.Identity
	Agent    Agent
	Run      string // see Hello
	// Hello describes the node at the start of a session. from is the local address of the
	// connection, or zero if it is not known.
	Hello func(from netip.Addr) Hello
	// Redescribe signals that Hello has changed. Optional.
	Redescribe <-chan struct{}
	// Streams handles requests from managers, by kind.
	Streams map[string]StreamHandler
	// Accept takes over connections from managers, by kind, and must close them.
	Accept map[string]func(net.Conn)
	// Managers contains the managers that are known from before.
	Managers []Manager
	// OnSession is called with information about the swarm. Calls do not overlap.
	OnSession func(Session)
	// AcceptsLeader is called before the first assignment of each session. If it returns false, the session goes on, so
	// that the node is not declared down, but the agent gets no assignments. Optional.
	AcceptsLeader func(Session) bool
	// OnConnect is called with nil when the leader has registered the node, and with the error
	// when a session fails or ends.
	OnConnect func(error)
	// OnReplaced is called before Renew returns a certificate with IssueReply.Replaced. Its error fails the
	// renewal. Optional.
	OnReplaced func() error
	// OnClock is called with the difference between the manager's clock and this one. Optional.
	OnClock func(time.Duration)
	// Usage measures this node and its tasks. Optional.
	Usage *history.Recorder
	// Traffic has the requests to services on this node. Optional.
	Traffic *traffic.Node
	Dial    clusterport.Dialer
	Log     *slog.Logger
}

// Client is the node's side of a session. Run keeps a session with the leader.
type Client struct {
	ClientConfig
	codec *clusterport.Codec
	peers *clusterport.Conns
	bulk  *clusterport.Conns // for connections from managers, so that their data does not delay the session
	conns atomic.Int32       // open connections from managers
	check chan struct{}      // signals a call of Check; capacity 1
	held  assign.Held        // what the agent has; nil if that is unknown; only the goroutine of apply uses it

	mu       sync.Mutex
	managers []Manager
	leader   string               // address of the leader, from a redirect
	failed   map[string]time.Time // last failure of each address
}

// NewClient returns a Client.
func NewClient(c ClientConfig) (*Client, error) {
	cd, err := clusterport.NewCodec()
	if err != nil {
		return nil, err
	}
	return &Client{
		ClientConfig: c, codec: cd, check: make(chan struct{}, 1), failed: map[string]time.Time{},
		peers:    clusterport.NewConns(cd, c.Identity, c.Dial),
		bulk:     clusterport.NewConns(cd, c.Identity, c.Dial),
		managers: slices.Clone(c.Managers),
	}, nil
}

// Check makes the client check at once whether its leader answers.
func (c *Client) Check() {
	select {
	case c.check <- struct{}{}:
	default:
	}
}

// Run keeps a session with the leader until ctx ends.
func (c *Client) Run(ctx context.Context) error {
	defer c.peers.Close()
	defer c.bulk.Close()
	wait := minRetry
	for ctx.Err() == nil {
		began := time.Now()
		err := c.session(ctx)
		if ctx.Err() != nil {
			break
		}
		if errors.Is(err, errRenewed) {
			continue
		}
		var redirect *redirected
		if errors.As(err, &redirect) {
			c.setLeader(redirect.addr)
		} else {
			c.OnConnect(err)
			c.Log.Debug("session ended", "err", err)
		}
		if time.Since(began) > 2*maxRetry {
			wait = minRetry
		}
		select {
		case <-time.After(wait/2 + rand.N(wait/2)):
		case <-ctx.Done():
		}
		if wait = min(2*wait, maxRetry); redirect != nil {
			wait = minRetry
		}
		if errors.As(err, new(*RefusedError)) {
			wait = 2 * refusedRetry // the jitter above takes off up to half
		}
	}
	return nil
}

// redirected is the error of a manager that does not lead. addr is the leader's address.
type redirected struct{ addr string }

func (r *redirected) Error() string { return "the leader is at " + r.addr }

func (c *Client) setLeader(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leader = addr
}

// Follow sets the managers of a new node from the answer to its join. The node first tries the leader that has admitted it.
func (c *Client) Follow(issued *Issued) {
	c.mu.Lock()
	defer c.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(issued.Managers), func(m Manager) bool { return m.Addr == issued.Manager })
	c.leader, c.managers = issued.Manager, append(others, Manager{Addr: issued.Manager})
}

// markFailed records that a session with addr failed.
func (c *Client) markFailed(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed[addr] = time.Now()
	if c.leader == addr {
		c.leader = ""
	}
}

// targets returns the addresses to try: first the leader, last the managers that failed recently.
func (c *Client) targets() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out, failed []string
	for _, i := range rand.Perm(len(c.managers)) {
		addr := c.managers[i].Addr
		if t, ok := c.failed[addr]; ok && time.Since(t) < failedFor {
			failed = append(failed, addr)
		} else {
			out = append(out, addr)
		}
	}
	slices.SortFunc(failed, func(a, b string) int { return c.failed[a].Compare(c.failed[b]) })
	out = append(out, failed...)
	if c.leader != "" {
		out = append([]string{c.leader}, slices.DeleteFunc(out, func(a string) bool { return a == c.leader })...)
	}
	return out
}

// session runs one session with a manager.
func (c *Client) session(ctx context.Context) error {
	targets := c.targets()
	if len(targets) == 0 {
		return errors.New("no manager is known")
	}
	addr := targets[0]
	// Read before the handshake, so that a session with the old certificate ends in any case.
	renewed := c.Identity.Changed()
	cc, err := clusterport.Connect(c.codec, c.Dial, addr, credentials.NewTLS(c.Identity.ClientTLS(pki.ProtoRPC, "")))
	if err != nil {
		return err
	}
	defer cc.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	opening := time.AfterFunc(sessionOpen, cancel)
	defer opening.Stop()
	stream, err := cc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, clusterport.Method("Session"))
	if err != nil {
		c.markFailed(addr)
		return fmt.Errorf("manager at %s: %w", addr, clusterport.FromGRPC(err))
	}
	s := &clientSession{c: c, addr: addr, cc: cc, stream: stream, sent: map[string]cluster.Status{}, queued: make(chan struct{}, 1), ack: make(chan uint64),
		newPeriod: make(chan struct{}, 1), firstInfo: make(chan Session, 1), openTimer: opening}
	if p, ok := peer.FromContext(stream.Context()); ok && p.LocalAddr != nil {
		s.from = parseHost(p.LocalAddr.String())
	}
	err = s.run(ctx, cancel, renewed)
	var redirect *redirected
	if errors.Is(err, errRenewed) || errors.As(err, &redirect) {
		return err
	}
	c.markFailed(addr)
	return fmt.Errorf("manager at %s: %w", addr, err)
}

// Call calls the leader. It follows redirects, and after an unavailable manager or a timeout it tries the next one, with
// a pause after each round of at most 8 calls, until ctx ends. It returns any other error at once.
func (c *Client) Call(ctx context.Context, name string, in any, out redirecter) error {
	wait, lastErr := minRetry, error(ErrNoLeader)
	for ctx.Err() == nil {
		targets := c.targets()
		for hops := 0; len(targets) > 0 && hops < 8; hops++ {
			addr := targets[0]
			targets = targets[1:]
			out.reset()
			err := c.peers.Call(ctx, addr, name, in, out)
			if err == nil && out.redirect() == "" {
				return nil
			}
			if err == nil {
				targets = append([]string{out.redirect()}, targets...)
				continue
			}
			if lastErr = err; !errdefs.IsUnavailable(err) && !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
		}
		select {
		case <-time.After(wait/2 + rand.N(wait/2)):
		case <-ctx.Done():
		}
		wait = min(2*wait, maxRetry)
	}
	return lastErr
}
