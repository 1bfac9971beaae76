package stacks

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	deadTime   = time.Minute // how long a site may fail after its tasks are ready
	dialTime   = 500 * time.Millisecond
	answerTime = 25 * time.Second
	probeEvery = time.Second
)

// Dialer opens a connection.
type Dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// errUnreachable says nothing about a site, since the leader's host need not be in the ingress network.
var errUnreachable = errors.New("the task cannot be reached")

// siteCheck has the probes of a deploy whose tasks are ready, by the names of services.
type siteCheck struct {
	since  time.Time
	probes map[string]*probe
}

// probe asks the tasks of a service until they answer.
type probe struct {
	result  chan error // of the running attempt, or nil
	next    time.Time
	works   bool
	failure string // of the last attempt that failed
}

// checkSites reports whether all sites of the deploy answer. It fails the deploy if one has not for deadTime.
func (j *judge) checkSites(ctx context.Context, x *record) bool {
	if j.sites == nil {
		j.sites = &siteCheck{x.now, map[string]*probe{}}
	}
	dead := ""
	for _, name := range x.Open.Services {
		if s := x.service(name); x.v.Gateway() != nil && x.v.Routes()[s.ID] != nil && !j.answers(ctx, x, s) {
			dead = cmp.Or(dead, name)
		}
	}
	if dead == "" {
		return true
	}
	failure := j.sites.probes[dead].failure
	reason := fmt.Sprintf("service %s: %s", dead, cmp.Or(failure, "its tasks do not answer requests"))
	if x.now.Sub(j.sites.since) >= deadTime {
		j.fail(x, reason, "", "", nil)
	} else if failure != "" {
		x.set(cluster.OutcomeDeploying, reason)
	}
	return false
}

// answers moves the probe of a service on, and reports whether its site works.
func (j *judge) answers(ctx context.Context, x *record, s *cluster.Service) bool {
	p := cmp.Or(j.sites.probes[s.Spec.Name], &probe{})
	j.sites.probes[s.Spec.Name] = p
	// Only a deploy that would be rolled back gets the stricter checks. The others keep the exit codes that scripts know.
	strict := x.Open.Before != nil
	select {
	case err := <-p.result:
		p.result, p.next, p.works = nil, x.now.Add(probeEvery), err == nil
		if errors.Is(err, errUnreachable) {
			p.works = p.failure == "" && !slices.ContainsFunc(j.Problems(x.now, x.v), func(p skepapi.ProblemStatus) bool {
				return p.ServiceID == s.ID && p.Condition == string(health.Site)
			})
		} else if err != nil {
			p.failure = err.Error()
		}
	default:
	}
	if !p.works && p.result == nil && !x.now.Before(p.next) {
		result, v := make(chan error, 1), x.v
		p.result = result
		go func() { // both have a time limit
			err := j.Dial.probe(ctx, v, s)
			if strict && (err == nil || errors.Is(err, errUnreachable)) {
				err = cmp.Or(j.Visit(ctx, s.ID), err)
			}
			result <- err
		}()
	}
	// Visitors may use other paths than the probe. The first reports still have answers of the old tasks.
	visitors := j.Counts(s.ID, j.sites.since.Add(2*reportEvery), x.now)
	if strict {
		visitors.Failed += visitors.Lost + visitors.Slow
	}
	return p.works || visitors.Requests >= minFailures && visitors.Failed*10 < visitors.Requests
}

// probe sends a request to each port that the routes of a service use, on one of its tasks if it has any.
func (dial Dialer) probe(ctx context.Context, v store.View, s *cluster.Service) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	routing, ingress := v.Routes()[s.ID], v.Ingress()
	if len(routing.Routes) > 0 && !slices.ContainsFunc(routing.Routes, func(r route.Route) bool { return !r.Refuse }) {
		return errors.New(routing.Refusal())
	}
	tasks := slices.DeleteFunc(slices.Clone(v.TasksOf(s.ID)), func(t *cluster.Task) bool {
		return ingress == nil || !t.Active() || t.Status.State != cluster.StateRunning || !t.AddrIn(ingress.ID).IsValid()
	})
	if len(tasks) == 0 {
		return nil
	}
	addr, byPort := tasks[rand.N(len(tasks))].AddrIn(ingress.ID), map[uint16]func() error{}
	for _, r := range routing.Routes {
		for _, to := range r.Targets {
			if to.Service == s.ID && !r.MayAnswerAll() && byPort[to.Upstream.Port] == nil {
				byPort[to.Upstream.Port] = func() error { return dial.request(ctx, addr, to.Upstream, placeOf(r)) }
			}
		}
	}
	for _, port := range slices.Sorted(maps.Keys(byPort)) {
		if err := byPort[port](); err != nil {
			return err
		}
	}
	return nil
}

// placeOf returns a host name of a route with its path, or "" if the route only has patterns.
func placeOf(r route.Route) string {
	for _, url := range (&route.Service{Routes: []route.Route{r}}).URLs() {
		if _, place, _ := strings.Cut(url, "://"); !strings.HasPrefix(place, "~") {
			return strings.Replace(place, "*", "www", 1)
		}
	}
	return ""
}

// request returns an error if a task refuses the connection, does not answer a GET, or answers with a server error.
// A gRPC server need not answer a GET, so with h2c and TLS it is enough to accept the connection and not to send an error.
func (dial Dialer) request(ctx context.Context, task netip.Addr, u route.Upstream, place string) error {
	addr := netip.AddrPortFrom(task, u.Port).String()
	dialCtx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	conn, err := dial(dialCtx, "tcp", addr)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("its tasks refuse connections on port %d: see their logs. They must listen on 0.0.0.0 at the port of the "+
			"label %s, and need a health check if they take more than a minute to start", u.Port, labels.HTTPPort)
	} else if err != nil {
		return errUnreachable
	}
	defer conn.Close()
	host, path, _ := strings.Cut(place, "/")
	if path = "/" + path; strings.HasPrefix(u.Health.Path, "/") && u.Health.Port == 0 {
		path = u.Health.Path
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, cmp.Or(u.Scheme, labels.SchemeHTTP)+"://"+addr+path, nil)
	if err != nil || u.Scheme == labels.SchemeH2C {
		return nil
	}
	req.Host, req.Header = host, http.Header{"User-Agent": {"skep-deploy"}}
	resp, err := (&http.Transport{
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, ServerName: host}, // only the status is read
		DisableKeepAlives: true, MaxResponseHeaderBytes: 1 << 20,
	}).RoundTrip(req)
	if err != nil && u.Scheme == labels.SchemeHTTPS && ctx.Err() == nil {
		return nil
	} else if err != nil {
		return fmt.Errorf("its tasks do not answer GET %s on port %d", path, u.Port)
	}
	resp.Body.Close()
	if resp.StatusCode >= 500 && resp.StatusCode != http.StatusNotImplemented {
		return fmt.Errorf("its tasks answer GET %s on port %d with status %d", path, u.Port, resp.StatusCode)
	}
	return nil
}
