package feedserver

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

var gatewayItem = nodeapi.Item{Kind: nodeapi.ItemGateway, ID: cluster.GatewayService, Gateway: &nodeapi.WantedGateway{StorageVersion: 7}}

func routeItem(tasks ...string) nodeapi.Item {
	r := &nodeapi.Route{Name: "web"}
	for _, id := range tasks {
		r.Backends = append(r.Backends, nodeapi.Backend{Task: id})
	}
	return nodeapi.Item{Kind: nodeapi.ItemRoute, ID: "web", Route: r}
}

func newServer(t *testing.T) (*Server, *feed.Client) {
	s := New(Config{Dir: t.TempDir(), Traffic: traffic.NewNode(), Log: slog.New(slog.DiscardHandler),
		Storage: func(_ context.Context, r nodeapi.StorageRequest) ([]cluster.GatewayFile, error) {
			return nil, map[nodeapi.StorageOp]error{
				nodeapi.StorageGet: errs.NotFoundf("no file"), nodeapi.StorageLock: errs.Conflictf("held"), nodeapi.StorageList: errs.Unavailablef("no leader"),
			}[r.Op]
		}})
	t.Cleanup(func() { s.Close() })
	s.Apply(true, []nodeapi.Item{gatewayItem, routeItem("a", "b", "c")})
	return s, feed.NewClient(filepath.Join(s.cfg.Dir, filepath.Base(cluster.GatewaySocket)))
}

func TestTaskDrainsUntilTheGatewayHasAppliedItsRemoval(t *testing.T) {
	s, c := newServer(t)
	draining := func(when string, want ...string) {
		t.Helper()
		if got := s.cfg.Traffic.Take().Draining; !slices.Equal(got, want) {
			t.Errorf("%s: %q are draining, want %q", when, got, want)
		}
	}
	s.Apply(false, []nodeapi.Item{routeItem("a", "b")})
	draining("without a gateway")

	updates := make(chan feed.Update)
	go func() {
		defer close(updates)
		_ = c.Watch(t.Context(), func(u feed.Update) { updates <- u })
	}()
	if u := <-updates; !u.Complete || len(u.Services) != 1 || len(u.Services[0].Backends) != 2 || u.Certificates == nil || u.StorageVersion != 7 {
		t.Fatalf("the first update: %+v", u)
	}
	s.Apply(false, []nodeapi.Item{routeItem("a")})
	first := <-updates
	s.Apply(true, []nodeapi.Item{gatewayItem})
	if u := <-updates; !slices.Equal(u.Removed, []string{"web"}) {
		t.Errorf("a complete assignment without the service: %+v", u)
	}
	draining("before it has answered", "a", "b")
	if err := c.Applied(t.Context(), first.Version, []string{"b"}); err != nil {
		t.Fatal(err)
	}
	draining("with an open request", "a", "b")
	if err := c.Applied(t.Context(), first.Version, nil); err != nil {
		t.Fatal(err)
	}
	draining("after the first update", "a")

	s.Apply(true, nil)
	if u, more := <-updates; more {
		t.Errorf("a gateway that is no longer wanted got %+v", u)
	}
	draining("after the gateway was disabled")
}

func TestErrorsOfTheStorageKeepTheirKind(t *testing.T) {
	_, c := newServer(t)
	_, missing := c.Get(t.Context(), "a")
	_, unlisted := c.List(t.Context(), "", 0)
	locked, large := c.Lock(t.Context(), "a", "b"), c.Put(t.Context(), "a", make([]byte, feed.MaxFile+1))
	if !errdefs.IsNotFound(missing) || !errdefs.IsUnavailable(unlisted) || !errdefs.IsConflict(locked) || !errdefs.IsInvalidArgument(large) {
		t.Errorf("get: %v; list: %v; lock: %v; put: %v", missing, unlisted, locked, large)
	}
}

func TestTheModeOfAnExistingDirectoryIsCorrected(t *testing.T) {
	s, _ := newServer(t)
	s.Close()
	if err := os.Chmod(s.cfg.Dir, 0o600); err != nil {
		t.Fatal(err)
	}
	s.Apply(true, []nodeapi.Item{gatewayItem})
	if info, err := os.Stat(s.cfg.Dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory is %v, %v", info, err)
	}
}
