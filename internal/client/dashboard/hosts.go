package dashboard

import (
	"context"
	"net/netip"
	"slices"

	"github.com/fvbommel/sortorder"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
)

func compareNatural(a, b string) int { return sortorder.NaturalCompare(a, b) }

// info describes the manager that answers.
func (s *source) info(ctx context.Context) (system.Info, error) {
	return cached(ctx, s, "info", func(ctx context.Context) (system.Info, error) {
		r, err := s.api.Info(ctx, client.InfoOptions{})
		return r.Info, err
	})
}

// hostname returns the name of the manager that answers, or "".
func (s *source) hostname(ctx context.Context) string {
	info, err := s.info(ctx)
	if err != nil {
		return ""
	}
	return info.Name
}

// address returns the address at which published ports answer, or "".
func (s *source) address(ctx context.Context) string {
	info, err := s.info(ctx)
	if err != nil {
		return ""
	}
	if _, err := netip.ParseAddr(info.Swarm.NodeAddr); err != nil {
		return ""
	}
	return info.Swarm.NodeAddr
}

func (s *source) nodes(ctx context.Context) ([]swarm.Node, error) {
	return cached(ctx, s, "nodes", func(ctx context.Context) ([]swarm.Node, error) {
		all, err := s.api.NodeList(ctx, client.NodeListOptions{})
		slices.SortFunc(all.Items, func(a, b swarm.Node) int {
			return compareNatural(a.Description.Hostname+" "+a.ID, b.Description.Hostname+" "+b.ID)
		})
		return all.Items, err
	})
}

// networkNames returns the names of all networks by ID.
func (s *source) networkNames(ctx context.Context) (map[string]string, error) {
	return cached(ctx, s, "network names", func(ctx context.Context) (map[string]string, error) {
		all, err := s.api.NetworkList(ctx, client.NetworkListOptions{})
		out := map[string]string{}
		for _, n := range all.Items {
			out[n.ID] = n.Name
		}
		return out, err
	})
}
