package alerts

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	longestMute = 90 * 24 * time.Hour
	// longestSealedMute is for the clients of a sealed stack. A lost token must not hide a loss of data for long.
	longestSealedMute = 24 * time.Hour
	maxMutes          = 1000
)

// muteCall is a request with the rights of its client. Rights is nil unless the client is limited.
type muteCall struct {
	skepapi.MuteRequest
	Rights *cluster.ClientRights
}

// Mute holds back the alerts of a part of the swarm. If req.For is zero, it removes the mute.
func (a *API) Mute(ctx context.Context, req skepapi.MuteRequest, rights *cluster.ClientRights) (cluster.Mute, error) {
	return calls.Ask(ctx, a.calls, "alert.mute", muteCall{req, rights}, a.mute)
}

func (a *API) mute(ctx context.Context, req muteCall) (m cluster.Mute, err error) {
	if req.For < 0 || req.For > longestMute {
		return m, errs.Invalidf("a mute lasts at most %d days", longestMute/(24*time.Hour))
	}
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		if req.For > longestSealedMute && req.Rights != nil && req.Rights.Confined {
			return nil, errs.Deniedf("the client of a sealed stack can mute alerts for %.0f hours at a time. An admin can mute them for longer",
				longestSealedMute.Hours())
		}
		found, err := findTarget(v, req.Target, cmp.Or(req.Rights, &cluster.ClientRights{}))
		if err != nil {
			return nil, err
		}
		m, m.Until = found, time.Now().Add(req.For)
		next, old := m, store.Mutes.Get(v, m.ID)
		switch {
		case req.For == 0 && old == nil:
			return nil, errs.NotFoundf("%s has no mute of its own; 'skep alert ls' lists the mutes", cmp.Or(m.Target, "the whole swarm"))
		case req.For == 0:
			return []store.Change{store.Mutes.Delete(old)}, nil
		case old != nil:
			next.Meta = old.Meta
			return []store.Change{store.Mutes.Update(&next)}, nil
		case len(store.Mutes.List(v)) >= maxMutes:
			return nil, errs.Conflictf("a swarm can have %d mutes", maxMutes)
		}
		return []store.Change{store.Mutes.Create(&next)}, nil
	})
	return m, err
}

// findTarget returns a mute, with Until unset, for the service, stack or node that target names, or for the whole swarm
// if target is empty. Objects that the client has no rights for are not found.
func findTarget(v store.View, target string, rights *cluster.ClientRights) (cluster.Mute, error) {
	if target == "" {
		if rights.Scoped() {
			return cluster.Mute{}, errs.Deniedf("muting the whole swarm needs rights for all of it: name a stack or a service")
		}
		return cluster.Mute{ID: "swarm"}, nil
	}
	kind, name, prefixed := strings.Cut(target, "/")
	if !prefixed {
		kind, name = "", target
	}
	var found []cluster.Mute
	if s := store.Services.Named(v, name); s != nil && rights.Owns(s.Spec.Labels) {
		found = append(found, cluster.Mute{ID: "service/" + s.ID, Target: "service/" + name, ServiceID: s.ID})
	}
	stack := cluster.Mute{ID: "stack/" + name, Target: "stack/" + name, Stack: name}
	inStack := func(s *cluster.Service) bool { return s.Spec.Labels[cluster.LabelStack] == name }
	exists := slices.ContainsFunc(v.Services(), inStack) || store.Mutes.Get(v, stack.ID) != nil
	if name != "" && len(name) <= 255 && exists && rights.Owns(map[string]string{cluster.LabelStack: name}) {
		found = append(found, stack)
	}
	for _, n := range v.Nodes() {
		if (n.Hostname() == name || n.ID == name) && !rights.Scoped() {
			found = append(found, cluster.Mute{ID: "node/" + n.ID, Target: "node/" + name, NodeID: n.ID})
		}
	}
	switch found = slices.DeleteFunc(found, func(m cluster.Mute) bool { return prefixed && !strings.HasPrefix(m.ID, kind+"/") }); len(found) {
	case 0:
		return cluster.Mute{}, errs.NotFoundf("no service, stack or node %.255s", target)
	case 1:
		return found[0], nil
	}
	return cluster.Mute{}, errs.Invalidf("%.255s is ambiguous: put service/, stack/ or node/ before it, or use the id of a node", name)
}
