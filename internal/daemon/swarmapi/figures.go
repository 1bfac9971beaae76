package swarmapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/telemetry/history"
)

const (
	figuresTime = 10 * time.Second
	// maxFigures limits the steps of all series that could be in an answer.
	maxFigures = 200_000
)

// ServeFigures answers a nodeapi.FigureQuery with a message for each series.
func ServeFigures(week *history.Week) dispatch.StreamHandler {
	return func(_ context.Context, decode func(any) error, send func([]byte) error) error {
		var q nodeapi.FigureQuery
		if err := decode(&q); err != nil {
			return err
		}
		all, err := week.Figures(q)
		for _, series := range all {
			raw, jsonErr := json.Marshal(series)
			if err = cmp.Or(err, jsonErr); err == nil {
				err = send(raw)
			}
		}
		return err
	}
}

// Figures implements httpapi.Usage.
func (u usage) Figures(ctx context.Context, q nodeapi.FigureQuery, stack string, rights *cluster.ClientRights) (out skepapi.Figures, err error) {
	c, err := awaitManager(u.node)
	if err != nil {
		return out, err
	}
	v := c.Store.View()
	q.Services = servicesOf(v, stack, rights)
	if q.Steps*len(q.Services)*len(v.Nodes()) > maxFigures {
		return out, errs.Invalidf("the answer could have more than %d values: ask for one stack, or for fewer steps", maxFigures)
	}
	ctx, cancel := context.WithTimeout(ctx, figuresTime)
	defer cancel()
	byNode, failures := make([][]skepapi.FigureSeries, len(v.Nodes())), make([]error, len(v.Nodes()))
	var group errgroup.Group
	group.SetLimit(maxNodesAsked)
	for i, n := range v.Nodes() {
		group.Go(func() error {
			byNode[i], failures[i] = u.figuresOf(ctx, n, q)
			return nil
		})
	}
	_ = group.Wait() // no goroutine returns an error
	// The query counts in minutes, and the answer in seconds.
	out = skepapi.Figures{From: time.Unix(60*q.From, 0).UTC(), Step: 60 * q.Minutes, Series: []skepapi.FigureSeries{}}
	for i, n := range v.Nodes() {
		if out.Series = append(out.Series, byNode[i]...); failures[i] != nil {
			out.Missing = append(out.Missing, n.Hostname())
		}
	}
	slices.SortFunc(out.Series, func(a, b skepapi.FigureSeries) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Node, b.Node))
	})
	return out, nil
}

// servicesOf returns the names of the services that a client may see in a stack, or in the swarm if stack is empty. If
// rights is nil, the client is not limited.
func servicesOf(v store.View, stack string, rights *cluster.ClientRights) (names []string) {
	scoped := rights != nil && rights.Scoped()
	if stack == "" && !scoped {
		names = append(names, "") // stands for the node itself
	}
	for _, s := range v.Services() {
		if (stack == "" || s.Spec.Labels[cluster.LabelStack] == stack) && (!scoped || rights.Owns(s.Spec.Labels)) && s.HookOf == nil {
			names = append(names, s.Spec.Name)
		}
	}
	return names
}

// figuresOf asks a node for its series. It drops those of other services or with another number of steps than q has.
func (u usage) figuresOf(ctx context.Context, n *cluster.Node, q nodeapi.FigureQuery) (all []skepapi.FigureSeries, err error) {
	if n.Down() {
		return nil, errors.New("it is down")
	}
	frames, err := u.node.Open(ctx, n.ID, nodeapi.KindFigures, q)
	if err != nil {
		return nil, err
	}
	defer frames.Close()
	for range q.Services { // the node sends at most one series for each service
		var s skepapi.FigureSeries
		if raw, err := frames.Next(); errors.Is(err, io.EOF) {
			break
		} else if err = cmp.Or(err, json.Unmarshal(raw, &s)); err != nil {
			return nil, err
		}
		s.Node = n.Hostname()
		wrongLength := func(values skepapi.Series) bool { return len(values) != q.Steps }
		if slices.Contains(q.Services, s.Service) &&
			!slices.ContainsFunc([]skepapi.Series{s.Requests, s.Refused, s.Failed, s.Seconds, s.CPU, s.Memory}, wrongLength) {
			all = append(all, s)
		}
	}
	return all, nil
}
