package sockets

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
)

// serve serves the sockets of a file as a daemon does.
func serve(t *testing.T, file string, sealed ...string) (s *Sockets, stop func()) {
	t.Helper()
	seals := cluster.Seals{}
	for _, name := range sealed {
		seals[name] = &cluster.Seal{}
	}
	log := slog.New(slog.DiscardHandler)
	s = &Sockets{File: file, Group: listeners.New(log), Log: log, Listen: func(path, _ string) (net.Listener, error) { return net.Listen("unix", path) }}
	s.Seals = func() cluster.Seals { return seals }
	if err := s.Open(); err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{ConnContext: access.WithPeer, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, access.Of(r.Context()).Role, " ", access.PeerOf(r.Context()).From)
	})}
	go srv.Serve(s.Group)
	return s, func() { srv.Close() }
}

func TestAStoredSocketStaysConfinedWithoutItsSeals(t *testing.T) {
	const preview = "blog-cart-fa320e"
	for name, c := range map[string]struct {
		record string
		sealed []string
		want   bool
	}{
		"older than its preview": {`{"` + preview + `": false}`, []string{"blog", preview}, true},
		"an ordinary stack":      {`{"` + preview + `": false}`, []string{"blog"}, false},
		"an ended preview":       {`{"` + preview + `": true}`, []string{"blog"}, true},
		"without a record":       {"null", []string{"blog"}, true},
		"a marked socket":        {`null, "Marked": true`, []string{"blog"}, false},
	} {
		file := filepath.Join(t.TempDir(), "sockets.json")
		stored := fmt.Appendf(nil, `[{"Path": %q, "Role": "operate", "Stacks": ["blog", %q], "Previews": %s}]`, file+".sock", preview, c.record)
		if err := atomicfile.Save(file, stored); err != nil {
			t.Fatal(err)
		}
		s, stop := serve(t, file, c.sealed...)
		if err := s.Confine(); err != nil {
			t.Fatal(err)
		}
		stop()

		s, stop = serve(t, file)
		if x := s.List()[0]; x.Confined != c.want {
			t.Errorf("%s: %+v", name, x)
		}
		stop()
	}
}
