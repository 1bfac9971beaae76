package certs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const (
	// batchTime is how long a queue works before it plans again, so that a new name overtakes many renewals.
	batchTime = 2 * time.Second
	// maxPause bounds the pause of a queue after interrupted orders.
	maxPause = 5 * time.Minute
)

// errNotIssued is the reason in the status of a name whose certificate from the local CA is due and does not appear.
var errNotIssued = errors.New("the leading manager has not issued it: see its log")

// queue obtains the certificates of a part of the names, one at a time. It belongs to one goroutine. The local
// queue only writes statuses, because the leader issues its certificates.
type queue struct {
	m     *Manager
	index int

	reported         map[string]report // the statuses that this node wrote within disagreementPause
	pause            time.Duration     // after the last interrupted order
	lockPause        time.Duration     // after the last attempt to take the lock that failed
	unreachableSince time.Time         // zero unless names are due that this node cannot order
}

type report struct {
	status certstatus.Status
	at     time.Time
}

// step is a name with the action that is due.
type step struct {
	host
	action action
}

func newQueue(m *Manager, index int) *queue {
	return &queue{m: m, index: index, reported: map[string]report{}}
}

func (q *queue) run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := q.m.changed.next()
		steps, next := q.due(time.Now())
		if len(steps) > 0 {
			// Changes do not end this pause, or each write would make all nodes compete for the lock.
			_ = poll.Sleep(ctx, q.work(ctx, steps))
			continue
		}
		q.pause, q.lockPause, q.unreachableSince = 0, 0, time.Time{}
		select {
		case <-changed:
			_ = poll.Sleep(ctx, q.m.timing.list) // merges a burst of changes
		case <-time.After(time.Until(next)):
		case <-ctx.Done():
		}
	}
}

// due returns the steps that are due, the most urgent first, and when to plan again. That is within a minute,
// because timers do not follow a clock that is set.
func (q *queue) due(now time.Time) (steps []step, next time.Time) {
	maps.DeleteFunc(q.reported, func(_ string, r report) bool { return now.Sub(r.at) >= disagreementPause })
	q.m.mu.RLock()
	names := q.m.queued[q.index]
	q.m.mu.RUnlock()
	next = now.Add(time.Minute)
	for _, name := range names {
		s, at := q.plan(name, now)
		if s.action != actionNone {
			steps = append(steps, s)
		} else if !at.IsZero() && at.Before(next) {
			next = at
		}
	}
	slices.SortFunc(steps, func(a, b step) int {
		return cmp.Or(cmp.Compare(a.action, b.action), cmp.Compare(a.failures(), b.failures()),
			a.renewAt.Compare(b.renewAt), cmp.Compare(a.name, b.name))
	})
	return steps, next
}

// plan returns the step that is due for a name. If there is none, it returns when to plan again, or zero.
func (q *queue) plan(name string, now time.Time) (step, time.Time) {
	h, managed := q.m.host(name, now)
	// The name may have been removed or moved to another queue since it was listed. The source "secret" does not
	// determine a queue, so such a name stays in the one that listed it.
	if !managed || h.source != certstatus.SourceSecret && queueOf(name, h.source) != q.index {
		return step{}, time.Time{}
	}
	act, at := h.plan(now)
	// Do not repeat a status that this node has just written: the mirror is behind, or another node disagrees.
	if r, ok := q.reported[name]; ok && act == actionReport && r.status.Equal(h.describe(now)) {
		return step{}, now.Add(q.m.timing.retry)
	}
	return step{h, act}, at
}

// work takes the lock and does the steps that are still due then. It returns how long to pause.
func (q *queue) work(ctx context.Context, steps []step) time.Duration {
	probeErr := q.probe(ctx, steps)
	needsReport := func(s step) bool { return s.action == actionReport || q.overdue(s.host) }
	if probeErr != nil && !slices.ContainsFunc(steps, needsReport) {
		return q.unreachablePause()
	}
	l, err := q.m.storage.tryLock(ctx, certstatus.QueueLock(q.index))
	if err != nil {
		q.lockPause = min(max(2*q.lockPause, q.m.timing.retry), 8*q.m.timing.retry)
		return q.lockPause
	}
	q.lockPause = 0
	defer l.release(ctx)
	// Each round first catches up with the writes of other nodes, and makes sure that this node still holds the lock.
	for q.m.mirror.refresh(ctx) == nil && l.renew(ctx) == nil && !l.lost.Load() {
		if steps, _ = q.due(time.Now()); len(steps) == 0 {
			return 0
		}
		if probeErr != nil {
			q.reportAll(ctx, steps, probeErr)
			return q.unreachablePause()
		}
		if err := q.batch(ctx, l, steps); err != nil {
			q.pause = min(max(2*q.pause, q.m.timing.retry), maxPause)
			if ctx.Err() == nil {
				q.m.log.Warn("work on certificates is postponed", "pause", q.pause, "err", err)
			}
			return q.pause
		}
	}
	return q.m.timing.retry
}

// probe returns why this node cannot order certificates, or nil, and starts q.unreachableSince if an order is due. For
// the local queue it always returns errNotIssued, because only the leader issues those certificates.
func (q *queue) probe(ctx context.Context, steps []step) (err error) {
	hasOrders := slices.ContainsFunc(steps, func(s step) bool { return s.action == actionIssue })
	if q.index == localQueue {
		if !hasOrders {
			q.unreachableSince = time.Time{}
		} else if q.unreachableSince.IsZero() {
			q.unreachableSince = time.Now()
		}
		return errNotIssued
	}
	if hasOrders {
		if err = q.m.acme.probe(ctx); err != nil {
			q.noteUnreachable(ctx, err)
		}
	}
	return err
}

// batch does steps until batchTime has passed. It plans each name again first.
func (q *queue) batch(ctx context.Context, l *lock, steps []step) error {
	start := time.Now()
	for _, s := range steps {
		if time.Since(start) > batchTime || l.lost.Load() || ctx.Err() != nil {
			break
		}
		var err error
		switch s, _ = q.plan(s.name, time.Now()); s.action {
		case actionReport:
			err = q.write(ctx, s.describe(time.Now()))
		case actionIssue:
			err = q.issue(ctx, l, s.host)
		}
		if err != nil {
			return fmt.Errorf("host %q: %w", s.name, err)
		}
	}
	return nil
}

// issue obtains and stores a certificate, or records the failure. It returns an error if it did neither.
func (q *queue) issue(ctx context.Context, l *lock, h host) error {
	outages := q.m.storage.outages.Load()
	cert, file, err := q.obtain(ctx, &h)
	// A network error without an outage of the storage means that this node cannot reach the CA.
	if isNetworkError(err) && q.m.storage.outages.Load() == outages {
		q.noteUnreachable(ctx, err)
		q.reportAll(ctx, []step{{h, actionIssue}}, err)
		return err
	}
	q.unreachableSince = time.Time{}
	if err == nil {
		q.m.mirror.add(h.name, cert)
		key := certstatus.CertificateKey(h.authority, h.name)
		err = q.m.storage.retry(ctx, func(ctx context.Context) error { return q.m.storage.put(ctx, key, file) })
	}
	if err == nil {
		q.pause = 0
		q.m.log.Info("certificate issued", "host", h.name, "issuer", cert.issuer, "expires", cert.Leaf.NotAfter)
		h.cert, h.renewAt = cert, cert.renewAt
		return q.write(ctx, h.describe(time.Now()))
	}
	// The failure is not recorded if the gateway is stopping, if it may have lost the lock, or if the storage had an
	// outage. During an outage the other nodes cannot read the challenge, so the failure says nothing about the name.
	if ctx.Err() != nil || l.renew(ctx) != nil || l.lost.Load() || q.m.storage.outages.Load() != outages {
		return fmt.Errorf("order was interrupted: %w", err)
	}
	s := h.failed(err, time.Now(), q.m.timing.backoff)
	q.m.log.Error("certificate order failed", "host", h.name, "failures", s.Failures, "next", s.NextAttempt, "err", err)
	r, _ := errors.AsType[refusal](err)
	err = q.write(ctx, s)
	// A limit of the account, such as Let's Encrypt's 300 orders in three hours, would refuse the next names too.
	_ = poll.Sleep(ctx, min(r.retryAfter, 5*q.m.timing.retry))
	return err
}

// obtain returns a new certificate with a new key, and its file. It notes the kind of challenge in h.
func (q *queue) obtain(ctx context.Context, h *host) (*certificate, []byte, error) {
	dns, err := q.chooseChallenge(ctx, h)
	if err != nil {
		return nil, nil, err
	}
	key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	chain, err := q.m.acme.order(ctx, *h, key, dns)
	if err != nil {
		return nil, nil, err
	}
	return newCertificate(*h, key, chain, time.Now())
}

// chooseChallenge returns the solver for the DNS challenge of a name, or nil for the HTTP challenge.
func (q *queue) chooseChallenge(ctx context.Context, h *host) (*dnsSolver, error) {
	dns := certstatus.DNS{Reason: "the gateway has no --dns"}
	if h.byDNS = q.m.acme.cfg.DNS; h.byDNS {
		if err := q.m.storage.ask(ctx, certstatus.CallDNS, certstatus.Request{Name: h.name}, &dns); err != nil {
			return nil, dnsError{err}
		}
		if dns.Provider != "" {
			return q.m.newDNSSolver(h.name, dns)
		}
		h.byDNS, h.notByDNS = false, dns.Reason
	}
	if strings.HasPrefix(h.name, "*.") {
		return nil, dnsError{fmt.Errorf("a wildcard needs it, but %s", dns.Reason)}
	}
	return nil, nil
}

func (q *queue) write(ctx context.Context, s certstatus.Status) error {
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	err = q.m.storage.retry(ctx, func(ctx context.Context) error { return q.m.storage.put(ctx, certstatus.Key(s.Name), data) })
	if err == nil {
		q.reported[s.Name] = report{s, time.Now()}
	}
	return err
}

func (q *queue) noteUnreachable(ctx context.Context, err error) {
	if q.unreachableSince.IsZero() && ctx.Err() == nil {
		q.unreachableSince = time.Now()
		q.m.log.Warn("CA is unreachable from this node; orders are left to other nodes", "err", err)
	}
}

// unreachablePause grows with the time for which the authority has been unreachable.
func (q *queue) unreachablePause() time.Duration {
	if q.unreachableSince.IsZero() { // the local queue had only statuses to write
		return q.m.timing.retry
	}
	return min(max(time.Since(q.unreachableSince)/4, q.m.timing.retry), time.Minute)
}

// overdue reports whether the status of a name should say that the authority is unreachable and does not yet. That is
// so after timing.unreachable, by when a node that can reach the authority would have taken the lock.
func (q *queue) overdue(h host) bool {
	return !q.unreachableSince.IsZero() && time.Since(q.unreachableSince) >= q.m.timing.unreachable &&
		!(h.statusApplies() && h.status.Unreachable)
}

// reportAll writes statuses in place of steps while the authority is unreachable. A step whose write fails
// stays due.
func (q *queue) reportAll(ctx context.Context, steps []step, probeErr error) {
	for _, s := range steps {
		switch {
		case ctx.Err() != nil:
			return
		case s.action == actionReport:
			_ = q.write(ctx, s.describe(time.Now()))
		case q.overdue(s.host):
			_ = q.write(ctx, s.unreachable(probeErr, q.m.storage.node, time.Now()))
		}
	}
	q.m.mirror.trigger()
}
