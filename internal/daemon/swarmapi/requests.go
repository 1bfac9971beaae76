package swarmapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/telemetry/requests"
)

const requestsTime = 5 * time.Second // for the answers of the nodes, and again for the logs

// ServeRequests answers a nodeapi.RequestQuery.
func ServeRequests(kept *requests.Store) dispatch.StreamHandler {
	return func(_ context.Context, decode func(any) error, send func([]byte) error) error {
		var q nodeapi.RequestQuery
		if err := decode(&q); err != nil {
			return err
		}

		found, err := kept.Search(q)
		if err != nil {
			return err
		}
		raw, err := json.Marshal(found)
		if err != nil {
			return err
		}

		return send(raw)
	}
}

// Requests implements httpapi.Usage.
func (u usage) Requests(ctx context.Context, q nodeapi.RequestQuery, stack string, rights *cluster.ClientRights) (skepapi.Requests, error) {
	c, err := awaitManager(u.node)
	if err != nil {
		return skepapi.Requests{}, err
	}

	v := c.Store.View()
	for _, name := range servicesOf(v, stack, rights) {
		if s := v.ServiceByName(name); s != nil {
			q.Services = append(q.Services, s.ID)
		}
	}
	if stack != "" && len(q.Services) == 0 {
		return skepapi.Requests{}, errs.NotFoundf("nothing found in stack: %s", stack)
	}

	found := searchNodes(ctx, u.node, v, q)
	if narrow := q.ID != "" || q.Path != "" || !q.Until.IsZero(); !narrow {
		found.Latest = nil
	} else if len(found.Latest) > 0 {
		log, missing := loggedDuring(ctx, u.node, v, found.Latest[0], q.Services)
		found.Log, found.Missing = log, append(found.Missing, missing...)
	}

	return found, nil
}

// Requests implements notify.Requests.
func Requests(ctx context.Context, node *membership.Node, q nodeapi.RequestQuery) skepapi.Requests {
	c, err := awaitManager(node)
	if err != nil {
		return skepapi.Requests{}
	}

	return searchNodes(ctx, node, c.Store.View(), q)
}

// searchNodes searches the kept requests of all nodes, and adds what the managers know about them.
func searchNodes(ctx context.Context, node *membership.Node, v store.View, q nodeapi.RequestQuery) skepapi.Requests {
	ctx, cancel := context.WithTimeout(ctx, requestsTime)
	defer cancel()

	q.Services = slices.DeleteFunc(slices.Clone(q.Services), func(id string) bool { return v.Service(id) == nil })
	answers := make([]skepapi.Requests, len(v.Nodes()))
	var group errgroup.Group
	group.SetLimit(maxNodesAsked)
	for i, n := range v.Nodes() {
		group.Go(func() (err error) {
			if answers[i], err = requestsOf(ctx, node, n, q); err != nil {
				answers[i] = skepapi.Requests{Missing: []string{"the requests through node " + n.Hostname()}}
			}
			return nil
		})
	}
	_ = group.Wait() // no goroutine returns an error

	found := requests.Merge(answers)
	for i := range found.Latest {
		describe(v, &found.Latest[i])
	}
	for i := range found.Groups {
		g := &found.Groups[i]
		describe(v, &g.Last)

		history := store.History(v, g.Last.Stack)
		live := history.Live()
		hasPredecessor := history.Find(func(r *cluster.Revision) bool { return r.Applied && r.Number < live.Number }).Applied
		g.New = hasPredecessor && g.Last.Revision == live.Number && g.First.After(live.Started())
	}

	return found
}

// requestsOf asks a node. It drops what the node says about other services.
func requestsOf(ctx context.Context, node *membership.Node, n *cluster.Node, q nodeapi.RequestQuery) (found skepapi.Requests, err error) {
	if n.Down() {
		return found, errors.New("it is down")
	}

	frames, err := node.Open(ctx, n.ID, nodeapi.KindRequests, q)
	if err != nil {
		return found, err
	}
	defer frames.Close()

	raw, err := frames.Next()
	if err = cmp.Or(err, json.Unmarshal(raw, &found)); err != nil {
		return found, err
	}

	foreign := func(r skepapi.Request) bool { return !slices.Contains(q.Services, r.Service) }
	found.Groups = slices.DeleteFunc(found.Groups, func(g skepapi.RequestGroup) bool { return foreign(g.Last) })
	found.Latest, found.Missing = slices.DeleteFunc(found.Latest, foreign), nil

	return found, nil
}

// describe replaces the id of a request's service with its name, and adds the stack and the revision.
func describe(v store.View, r *skepapi.Request) {
	s := v.Service(r.Service)
	r.Service, r.Stack = s.Spec.Name, s.Spec.Labels[cluster.LabelStack]

	task := v.Task(r.Task)
	r.Revision = store.History(v, r.Stack).Find(func(rev *cluster.Revision) bool {
		// The tasks of the revision before answer until this one serves.
		rollingOut := !rev.HasServed() || r.Time.Before(rev.Settled())
		olderTask := task != nil && task.CreatedAt.Before(rev.Started())

		return rev.Applied && rev.Started().Before(r.Time) && (!rollingOut || !olderTask)
	}).Number
}
