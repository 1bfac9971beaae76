package networks

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
)

// agingHost has networks of which "used" gets a container at a certain time.
type agingHost struct {
	Host
	all    []network.Inspect
	usedAt time.Time
}

func (h agingHost) List(context.Context) ([]network.Inspect, error) { return h.all, nil }

func (h agingHost) Remove(_ context.Context, id string) error {
	if id == "used" && !time.Now().Before(h.usedAt) {
		return errs.Deniedf("network %s has active endpoints", id)
	}
	return nil
}

func TestPruneWaitsForTheFirstContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		h := agingHost{usedAt: now.Add(2 * time.Second)}
		for _, n := range []network.Network{{Name: "used", Created: now}, {Name: "unused", Created: now}, {Name: "ahead", Created: now.Add(time.Hour)}} {
			n.ID = n.Name
			h.all = append(h.all, network.Inspect{Network: n})
		}
		n := Networks{Host: h, Swarm: func() (Swarm, error) { return noSwarm{}, nil }}
		removed, err := n.Prune(t.Context(), func(network.Inspect) bool { return true })
		if err != nil || !slices.Equal(removed, []string{"unused", "ahead"}) || time.Since(now) > 5*time.Second {
			t.Errorf("removed %v after %v: %v", removed, time.Since(now), err)
		}
	})
}

// noSwarm is a swarm without networks.
type noSwarm struct{ Swarm }

func (noSwarm) List(context.Context) ([]network.Inspect, error) { return nil, nil }

func (noSwarm) Create(context.Context, network.CreateRequest) (string, error) { return "id", nil }

func (noSwarm) Get(context.Context, string) (network.Inspect, error) {
	return network.Inspect{}, errs.NotFoundf("no such network")
}

func (agingHost) Inspect(context.Context, string) (network.Inspect, error) {
	return network.Inspect{}, errs.NotFoundf("no such network")
}

func TestUnknownOptionsOfAnOverlayAreNamed(t *testing.T) {
	n := Networks{
		Host: agingHost{}, Swarm: func() (Swarm, error) { return noSwarm{}, nil },
		SwarmInfo: func(context.Context) swarm.Info { return swarm.Info{} },
	}
	for option, unknown := range map[string]bool{"encrpyted": true, "mtu": true, "encrypted": false, "com.docker.network.driver.mtu": false} {
		r, err := n.Create(t.Context(), network.CreateRequest{Name: "n", Driver: "overlay", Options: map[string]string{option: "1400"}})
		if err != nil || (r.Warning != "") != unknown || unknown && !strings.Contains(r.Warning, strconv.Quote(option)) {
			t.Errorf("%s: warning %q, %v", option, r.Warning, err)
		}
	}
}
