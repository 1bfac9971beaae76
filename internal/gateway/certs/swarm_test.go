package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestMain(m *testing.M) {
	// The tests mostly wait for polls of the authority. The command line can override this.
	_ = flag.Set("test.parallel", "8")
	os.Exit(m.Run())
}

// memory is a feed.Storage whose calls can be made to fail.
type memory struct {
	mu       sync.Mutex
	files    map[string]feed.File
	locks    map[string]string // name → holder; a lock expires only by expireLocks
	version  uint64
	calls    map[string]int
	listed   int
	watchers []func(uint64)
	down     bool
	// failFrom starts an outage at the first call for which it returns true.
	failFrom func(op, key string) bool
	refused  int
}

func newMemory() *memory {
	return &memory{files: map[string]feed.File{}, locks: map[string]string{}, calls: map[string]int{}}
}

func (s *memory) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *memory) do(op, key string, f func() error) (err error) {
	s.locked(func() {
		s.calls[op]++
		if s.failFrom != nil && s.failFrom(op, key) {
			s.down, s.failFrom = true, nil
		}
		if s.down {
			s.refused++
			err = errs.Unavailablef("the swarm has no leader")
			return
		}
		err = f()
	})
	return err
}

func (s *memory) Get(_ context.Context, key string) (file feed.File, err error) {
	err = s.do("get", key, func() error {
		if file = s.files[key]; file.Key == "" {
			return errs.NotFoundf("no file %s", key)
		}
		return nil
	})
	return file, err
}

func (s *memory) List(_ context.Context, prefix string, after uint64) (files []feed.File, err error) {
	err = s.do("list", prefix, func() error {
		for _, f := range s.files {
			if f.Version > after && strings.HasPrefix(f.Key, prefix) {
				f.Data = nil
				files = append(files, f)
			}
		}
		s.listed += len(files)
		return nil
	})
	slices.SortFunc(files, func(a, b feed.File) int { return strings.Compare(a.Key, b.Key) })
	return files, err
}

func (s *memory) Put(_ context.Context, key string, data []byte) error {
	return s.do("put", key, func() error {
		if len(data) > feed.MaxFile {
			return errs.Invalidf("file %s is too large", key)
		}
		s.version++
		s.files[key] = feed.File{Key: key, Data: slices.Clone(data), Modified: time.Now(), Version: s.version}
		for _, changed := range s.watchers {
			changed(s.version)
		}
		return nil
	})
}

func (s *memory) Delete(_ context.Context, key string) error {
	return s.do("delete", key, func() error {
		delete(s.files, key)
		return nil
	})
}

func (s *memory) Lock(_ context.Context, name, holder string) error {
	return s.do("lock", name, func() error {
		if h := s.locks[name]; h != "" && h != holder {
			s.calls["conflict"]++
			return errs.Conflictf("%s holds %s", h, name)
		}
		s.locks[name] = holder
		return nil
	})
}

func (s *memory) Unlock(_ context.Context, name, holder string) error {
	return s.do("unlock", name, func() error {
		if s.locks[name] == holder {
			delete(s.locks, name)
		}
		return nil
	})
}

func (s *memory) expireLocks() { s.locked(func() { clear(s.locks) }) }

func (s *memory) setDown(down bool) { s.locked(func() { s.down = down }) }

func (s *memory) count(op string) (n int) {
	s.locked(func() { n = s.calls[op] })
	return n
}

func (s *memory) refusals() (n int) {
	s.locked(func() { n = s.refused })
	return n
}

func (s *memory) file(key string) (f feed.File) {
	s.locked(func() { f = s.files[key] })
	return f
}

func (s *memory) keys(prefix string) (keys []string) {
	s.locked(func() {
		for key := range s.files {
			if strings.HasPrefix(key, prefix) {
				keys = append(keys, key)
			}
		}
	})
	slices.Sort(keys)
	return keys
}

// swarm is a Pebble, a storage, and nodes behind one HTTP port.
type swarm struct {
	t       *testing.T
	ca      *acmetest.Server
	storage *memory
	timing  timing
	// noDNS makes all names unresolvable.
	noDNS atomic.Bool

	mu       sync.Mutex
	started  int
	answer   []*Manager // get the challenge requests in turn
	requests int
}

func newSwarm(t *testing.T, validity time.Duration, options ...func(*acmetest.Config)) *swarm {
	s := &swarm{t: t, storage: newMemory(), timing: defaultTiming()}
	s.timing.retry, s.timing.list, s.timing.recheck = 200*time.Millisecond, 10*time.Millisecond, 100*time.Millisecond
	s.timing.handshake, s.timing.validation = time.Minute, time.Minute
	port := listen(t)
	server := &http.Server{Handler: s}
	go func() { _ = server.Serve(port) }()
	t.Cleanup(func() { server.Close() })
	cfg := acmetest.Config{
		Listener: listen(t), HTTPPort: port.Addr().(*net.TCPAddr).Port, Validity: validity,
		Resolve: func(string) netip.Addr {
			if s.noDNS.Load() {
				return netip.Addr{}
			}
			return netip.MustParseAddr("127.0.0.1")
		},
	}
	for _, option := range options {
		option(&cfg)
	}
	s.ca = acmetest.Start(t, cfg)
	return s
}

func listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func (s *swarm) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	s.requests++
	m := s.answer[s.requests%len(s.answer)]
	s.mu.Unlock()
	if !m.HandleChallenge(w, r) {
		http.NotFound(w, r)
	}
}

func (s *swarm) answerWith(n *node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = []*Manager{n.Manager}
}

type node struct {
	*Manager
	stop func()
}

// start starts a node, whose configuration the options may change.
func (s *swarm) start(options ...func(*Config)) *node {
	s.started++
	cfg := Config{
		Storage: s.storage, Node: fmt.Sprint("node", s.started), Directory: s.ca.Directory, Email: "Ops@example.com", Roots: s.ca.Roots,
		Log: slog.New(slog.NewTextHandler(s.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	for _, option := range options {
		option(&cfg)
	}
	m, err := newManager(cfg, s.timing)
	if err != nil {
		s.t.Fatal(err)
	}
	s.storage.locked(func() { s.storage.watchers = append(s.storage.watchers, m.StorageChanged) })
	s.mu.Lock()
	s.answer = append(s.answer, m)
	s.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := m.Run(ctx); err != nil {
			s.t.Error(err)
		}
	})
	n := &node{m, func() { cancel(); wg.Wait() }}
	s.t.Cleanup(n.stop)
	return n
}

func manage(source string, names []string, nodes ...*node) {
	all := map[string]string{}
	for _, name := range names {
		all[name] = source
	}
	for _, n := range nodes {
		n.Manage(all)
	}
}

const shop = "shop.example.com"

func manageShop(nodes ...*node) { manage(labels.TLSACME, []string{shop}, nodes...) }

func (s *swarm) status(name string) certstatus.Status {
	st, err := certstatus.Parse(s.storage.file(certstatus.Key(name)).Data)
	if err != nil {
		s.t.Fatal(err)
	}
	return st
}

// leaf returns the certificate that a node has for a name, without waiting.
func (n *node) leaf(name string) *x509.Certificate {
	c, err := n.certificate(name, nil)
	if err != nil {
		return nil
	}
	return c.Leaf
}

// agree waits until all nodes have the same certificate for a name, and it is not old.
func agree(t *testing.T, name string, old *x509.Certificate, nodes ...*node) (leaf *x509.Certificate) {
	t.Helper()
	eventually(t, "all nodes have the same new certificate for "+name, func() bool {
		leaf = nodes[0].leaf(name)
		return leaf != nil && !leaf.Equal(old) && !slices.ContainsFunc(nodes, func(n *node) bool { return !leaf.Equal(n.leaf(name)) })
	})
	return leaf
}

// handshake connects a client that trusts roots to a node.
func (n *node) handshake(t *testing.T, name string, roots *x509.CertPool) error {
	l := listen(t)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if conn, err := l.Accept(); err == nil {
			_ = tls.Server(conn, &tls.Config{GetCertificate: n.GetCertificate}).Handshake()
			conn.Close()
		}
	})
	conn, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{ServerName: name, RootCAs: roots})
	if err == nil {
		conn.Close()
	}
	return err
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (s *swarm) wantOrders(want int) {
	s.t.Helper()
	if got := s.ca.Orders(); got != want {
		s.t.Errorf("the authority got %d orders, want %d", got, want)
	}
}

// waitIssued waits until the status of a name has a certificate and no error.
func (s *swarm) waitIssued(name string) (st certstatus.Status) {
	s.t.Helper()
	eventually(s.t, "the status of "+name+" has a certificate", func() bool {
		st = s.status(name)
		return st.Issuer != "" && st.Error == ""
	})
	return st
}
