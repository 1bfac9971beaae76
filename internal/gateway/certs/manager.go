// Package certs obtains, renews and serves the TLS certificates of the gateway.
//
// Every node runs a Manager, and all of them share a feed.Storage, of which each keeps a copy in memory. Host
// names are divided among a few queues. A node works on a queue only while it holds the queue's lock, so a name
// is ordered by one node at a time, and the number of queues bounds the parallel orders of the swarm.
// Certificates of the local authority are not ordered: the leader writes them into the storage.
package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// localQueue is the index of the queue of the local authority.
const localQueue = certstatus.Queues

// Config configures a Manager.
type Config struct {
	Storage feed.Storage
	// Leader is needed only with DNS or Binding.
	Leader feed.Leader
	// Node names this process in locks and logs. It must be unique in the swarm.
	Node string
	// Directory is the URL of the ACME directory. If it is empty, no certificates are ordered.
	Directory string
	// Email is the contact address of the ACME account. It may be empty.
	Email string
	// Profile is the kind of certificate to order. If it is empty, the authority chooses.
	Profile string
	// Binding is the key id of an external account, whose key the leader has.
	Binding string
	// DNS means that the leader is asked before each order whether to use the DNS challenge.
	DNS bool
	// Unrouted are the names and wildcards that are ordered although no route has them.
	Unrouted []string
	// Roots verify the TLS certificate of Directory. If Roots is nil, those of the system are used.
	Roots *x509.CertPool
	// Dial connects to Directory. If it is nil, the kernel's network is used.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// If Log is nil, nothing is logged.
	Log *slog.Logger
}

// timing holds the intervals of a Manager, which tests shorten.
type timing struct {
	retry       time.Duration // after a lock conflict or an error of the storage
	list        time.Duration // at least, between two listings of the storage
	renewLock   time.Duration // shorter than challenge, so that an outage that fails a challenge is noticed
	challenge   time.Duration // that a challenge request waits for the storage
	handshake   time.Duration // that a handshake waits for the first certificate of its name
	validation  time.Duration // that a handshake still waits after the challenge for its name was published
	backoff     time.Duration // after the first failed order
	recheck     time.Duration // between checks for deleted statuses of failed orders
	unreachable time.Duration // that other nodes get to order before the authority is reported as unreachable
	sweep       time.Duration // between two sweeps in the swarm
}

func defaultTiming() timing {
	return timing{
		retry:       2 * time.Second,
		list:        50 * time.Millisecond,
		renewLock:   5 * time.Second,
		challenge:   8 * time.Second,
		handshake:   8 * time.Second,
		validation:  4 * time.Second,
		backoff:     15 * time.Minute,
		recheck:     5 * time.Second,
		unreachable: 30 * time.Second,
		sweep:       6 * time.Hour,
	}
}

// Manager provides the certificates of one node. Its methods may be called concurrently, also before Run.
type Manager struct {
	log       *slog.Logger
	timing    timing
	directory string
	unrouted  []string
	storage   *storage
	mirror    *mirror
	acme      *acmeAuthority // nil without a directory
	changed   *signal        // after a change of the fields below or of the mirror

	placeholder func() (*tls.Certificate, error)

	mu        sync.RWMutex             // the maps are replaced, never modified
	names     map[string]string        // host name → labels.TLSACME or labels.TLSLocal; nil before Manage
	queued    [localQueue + 1][]string // the names of each queue
	own       ownCertificates
	addresses []string // the names that are IP addresses, sorted
}

// New returns a Manager. It does no I/O.
func New(cfg Config) (*Manager, error) { return newManager(cfg, defaultTiming()) }

func newManager(cfg Config, t timing) (*Manager, error) {
	if cfg.Storage == nil || cfg.Node == "" {
		return nil, errs.Invalidf("certificates need a storage and the name of the node")
	}
	log := cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("component", "certs", "node", cfg.Node)
	m := &Manager{log: log, timing: t, directory: cfg.Directory, unrouted: cfg.Unrouted, changed: &signal{}, placeholder: sync.OnceValues(newPlaceholder)}
	m.storage = &storage{shared: cfg.Storage, leader: cfg.Leader, node: cfg.Node, timing: t}
	m.mirror = newMirror(m.storage, log, m.changed)
	if cfg.Directory != "" {
		var err error
		if m.acme, err = newACMEAuthority(cfg, m.storage); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// Run loads the certificates from the storage, and obtains and renews them until ctx ends. It returns nil then.
func (m *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { m.mirror.run(ctx) })
	if m.mirror.refresh(ctx) == nil {
		for i := range localQueue + 1 {
			wg.Go(func() { newQueue(m, i).run(ctx) })
		}
		wg.Go(func() { m.runSweeps(ctx) })
		if m.acme != nil {
			defer m.acme.transport.CloseIdleConnections()
			if err := m.acme.syncAccount(ctx); err != nil && ctx.Err() == nil {
				m.log.Warn("ACME account is not updated; the next order tries again", "err", err)
			}
		}
	}
	wg.Wait()
	return nil
}

// Manage replaces the host names that need certificates; the values are labels.TLSACME or labels.TLSLocal.
// If an update also changes the certificates from secrets, call SetOwn first, or their names may be ordered.
func (m *Manager) Manage(names map[string]string) {
	names = maps.Collect(maps.All(names))
	for _, name := range m.unrouted {
		names[name] = labels.TLSACME
	}
	m.mu.RLock()
	same := m.names != nil && maps.Equal(m.names, names)
	m.mu.RUnlock()
	if same {
		return
	}
	valid := make(map[string]string, len(names))
	var queued [localQueue + 1][]string
	var addresses []string
	for name, source := range names {
		if !labels.ValidSiteHost(strings.TrimPrefix(name, "*.")) || source != labels.TLSACME && source != labels.TLSLocal {
			continue
		}
		valid[name] = source
		i := queueOf(name, source)
		queued[i] = append(queued[i], name)
		if labels.HostAddr(name).IsValid() {
			addresses = append(addresses, name)
		}
	}
	slices.Sort(addresses)
	m.mu.Lock()
	m.names, m.queued, m.addresses = valid, queued, addresses
	m.mu.Unlock()
	m.changed.notify()
}

func queueOf(name, source string) int {
	if source == labels.TLSLocal {
		return localQueue
	}
	return certstatus.QueueOf(name)
}

// SetOwn replaces the certificates from secrets. They take precedence, and the names they cover are not ordered.
func (m *Manager) SetOwn(secrets []feed.Certificate) {
	own := parseOwn(secrets, m.log)
	m.mu.Lock()
	m.own = own
	m.mu.Unlock()
	m.changed.notify()
}

// StorageChanged announces the highest version in the storage. It never blocks.
func (m *Manager) StorageChanged(version uint64) { m.mirror.announce(version) }

// authorityID returns the folder of the certificates from a source. Each ACME directory has its own, so that
// nodes with different directories do not replace each other's certificates during an update of the gateway.
func (m *Manager) authorityID(source string) string {
	if source == labels.TLSLocal || m.acme == nil { // no directory is involved
		return source
	}
	return m.acme.id
}
