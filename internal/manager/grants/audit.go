package grants

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/klauspost/compress/snappy"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/calls"
	"github.com/skep-dev/skep/internal/manager/store"
)

// Limits of the replicated audit log. Older records are deleted with the next write.
const (
	maxAudited      = 10_000             // records
	defaultAuditFor = 7 * 24 * time.Hour // age
	maxAuditFor     = 10 * 365 * 24 * time.Hour
)

func auditFor(c *cluster.Cluster) time.Duration { return cmp.Or(c.AuditFor, defaultAuditFor) }

// AuditLog returns the records of all managers since a time, the oldest first.
func (a *API) AuditLog(ctx context.Context, since time.Time) ([]cluster.Audited, error) {
	return calls.Ask(ctx, a.calls, "audit", since, a.listAudit)
}

func (a *API) listAudit(_ context.Context, since time.Time) (out []cluster.Audited, err error) {
	for _, b := range store.Audits.List(a.calls.Store.View()) {
		if b.Last.Before(since) {
			continue
		}
		records, err := decodeRecords(b)
		if err != nil {
			return nil, fmt.Errorf("audit records %s: %w", b.ID, err)
		}
		for _, r := range records {
			if !r.Time.Before(since) {
				out = append(out, r)
			}
		}
	}
	slices.SortStableFunc(out, byTime)
	return out, nil
}

func decodeRecords(b *cluster.AuditBatch) (records []cluster.Audited, err error) {
	text, err := snappy.Decode(nil, b.Records)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, &records)
	return records, err
}

func byTime(a, b cluster.Audited) int { return a.Time.Compare(b.Time) }

// WatchAudit returns a channel that is signalled when the audit log has new records, and a function that ends the
// watch.
func (a *API) WatchAudit() (<-chan struct{}, func()) { return a.calls.Store.Watch(store.KindAudit) }

// AddAudit writes records to the audit log, together in one entry.
func (a *API) AddAudit(ctx context.Context, records []cluster.Audited) error {
	_, err := calls.Ask(ctx, a.calls, "audit.add", records, a.addAudit)
	return err
}

func (a *API) addAudit(ctx context.Context, records []cluster.Audited) (none, error) {
	v := a.calls.Store.View()
	if v.Cluster() == nil || v.Format() < store.FormatThird || len(records) == 0 {
		return none{}, nil // the journal of each host has them
	}
	text, err := json.Marshal(records)
	if err != nil {
		return none{}, err
	}
	now, last := time.Now(), slices.MaxFunc(records, byTime).Time
	b := &cluster.AuditBatch{ID: fmt.Sprintf("%019d-%s", now.UnixNano(), ident.New()[:8]), Count: len(records), Last: last, Records: snappy.Encode(nil, text)}
	changes := []store.Change{store.Audits.Create(b)}
	old := now.Add(-auditFor(v.Cluster()))
	all := store.Audits.List(v) // the oldest first
	total := len(records)
	for _, b := range all {
		total += b.Count
	}
	for _, b := range all {
		if total <= maxAudited && !b.CreatedAt.Before(old) {
			break
		}
		total -= b.Count
		c := store.Audits.Delete(b)
		c.Expect = 0
		changes = append(changes, c)
	}
	return none{}, a.calls.Propose(ctx, changes...)
}
