package claims

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/jsondir"
	"github.com/skep-dev/skep/internal/node/network/pool"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
)

// swarm attaches containers to one network. It does not answer while down is set.
type swarm struct {
	attached map[string]bool
	down     bool
}

func (s *swarm) Attach(_ context.Context, network, containerID string, wanted netip.Addr, _ []string) (Attachment, error) {
	s.attached[containerID] = true
	return Attachment{TaskID: containerID, NetworkID: network, Addr: wanted}, nil
}

func (s *swarm) Detach(_ context.Context, taskID string) error {
	if s.down {
		return errs.Unavailablef("no manager answers")
	}
	delete(s.attached, taskID)
	return nil
}

// TestClaimsAreReleasedInTheEnd: a claim that cannot be released is tried again, and the next daemon
// releases those that nothing uses any more.
func TestClaimsAreReleasedInTheEnd(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		managers := &swarm{attached: map[string]bool{}}
		open := func(inUse ...string) *Store {
			log := slog.New(slog.DiscardHandler)
			s := New(Config{Dir: jsondir.Dir{Path: dir, Log: log}, Swarm: managers, Log: log})
			used := map[string]bool{}
			for _, id := range inUse {
				used[id] = true
			}
			if err := s.Load(used); err != nil {
				t.Fatal(err)
			}
			return s
		}
		run := func(s *Store) {
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() { ended <- s.Run(ctx) }()
			synctest.Wait()
			cancel()
			<-ended
		}
		s := open()
		for _, id := range []string{"runs", "crashed", "ended"} {
			if _, err := s.Attach(t.Context(), "net", id, netip.Addr{}, nil); err != nil {
				t.Fatal(err)
			}
		}
		managers.down = true
		s.Release(t.Context(), "ended", "", "unknown")
		if s.Pending() != 1 || len(managers.attached) != 3 {
			t.Errorf("without managers: %d claims pending, attached: %v", s.Pending(), managers.attached)
		}
		managers.down = false
		run(s)
		if s.Pending() != 0 || managers.attached["ended"] {
			t.Errorf("with managers: %d claims pending, attached: %v", s.Pending(), managers.attached)
		}

		s = open("runs")
		run(s)
		if s.Pending() != 0 || len(managers.attached) != 1 || !managers.attached["runs"] {
			t.Errorf("after a restart: %d claims pending, attached: %v", s.Pending(), managers.attached)
		}
		s.Release(t.Context(), "runs")
		if files, err := os.ReadDir(dir); err != nil || len(files) != 0 {
			t.Errorf("files of released claims: %v, %v", files, err)
		}
	})
}

// TestReplayIsRepeatedAfterAFailure: until a plugin that was started again has been told every address
// in use, it is asked for no other, as it could assign one twice.
func TestReplayIsRepeatedAfterAFailure(t *testing.T) {
	const reserved, first = "10.1.0.200", "10.1.0.199" // the plugin assigns the highest first
	for _, unanswered := range []string{reserved, first} {
		log := slog.New(slog.DiscardHandler)
		sockets := t.TempDir()
		plugin, fails := unreliablePlugin(t, filepath.Join(sockets, "ipam.sock"), unanswered)
		cfg := Config{Dir: jsondir.Dir{Path: t.TempDir(), Log: log}, Plugins: pluginclient.New(pluginclient.Dirs{Sockets: sockets}), Log: log}
		n := &Network{ID: "net", Name: "net", Plugin: "ipam", Subnets: []pool.Subnet{{
			Prefix: netip.MustParsePrefix("10.1.0.0/24"), Gateway: netip.MustParseAddr("10.1.0.1"), Aux: map[string]netip.Addr{"router": netip.MustParseAddr(reserved)},
		}}}
		s := New(cfg)
		if err := s.Subnets(t.Context(), n, nil, nil); err != nil {
			t.Fatal(err)
		}
		a, err := s.Addresses(t.Context(), n, []bool{false}, Addresses{})
		if err != nil || a.Addr.String() != first {
			t.Fatalf("%s, %v", a.Addr, err)
		}

		plugin.Forget()
		s = New(cfg)
		if err := s.Load(map[string]bool{n.Claim: true, a.Claim: true}); err != nil {
			t.Fatal(err)
		}
		fails.Store(true)
		if b, err := s.Addresses(t.Context(), n, []bool{false}, Addresses{}); !errdefs.IsUnavailable(err) {
			t.Errorf("the plugin was not told that %s is in use, and assigned %s: %v", unanswered, b.Addr, err)
		}
		fails.Store(false)
		if b, err := s.Addresses(t.Context(), n, []bool{false}, Addresses{}); err != nil || b.Addr.String() != "10.1.0.198" {
			t.Errorf("%s and %s are in use, and the plugin assigned %s: %v", reserved, first, b.Addr, err)
		}
	}
}

// unreliablePlugin starts an IPAM plugin that has to be told what it assigned before. While fails is set,
// it does not answer requests for one address.
func unreliablePlugin(t *testing.T, socket, addr string) (plugin *plugintest.Addresses, fails *atomic.Bool) {
	t.Helper()
	plugin, fails = plugintest.NewIPAM(t, t.TempDir(), "ipam"), new(atomic.Bool)
	plugin.Need("RequiresRequestReplay")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if fails.Load() && bytes.Contains(body, []byte(addr)) {
			panic(http.ErrAbortHandler)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		plugin.ServeHTTP(w, r)
	})}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return plugin, fails
}
