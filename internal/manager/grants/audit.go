package grants

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/klauspost/compress/snappy"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Limits of the replicated audit log. Records beyond them are deleted with the next write.
const (
	maxAudited      = 10_000             // records
	defaultAuditFor = 7 * 24 * time.Hour // age
	maxAuditFor     = 10 * 365 * 24 * time.Hour
)

// Limits of the work for a full log.
const (
	// auditSlack is how far below maxAudited a trim goes. It keeps trims rare, since each decodes all records.
	auditSlack = 500
	// maxRewritten limits the bytes of older batches in one write. Batches beyond it are trimmed the next time.
	maxRewritten = 2 << 20
)

func auditFor(c *cluster.Cluster) time.Duration { return cmp.Or(c.AuditFor, defaultAuditFor) }

// AuditLog returns the records of all managers since a time, the oldest first.
func (a *API) AuditLog(ctx context.Context, since time.Time) ([]skepapi.Audited, error) {
	return calls.Ask(ctx, a.calls, "audit", since, a.listAudit)
}

func (a *API) listAudit(_ context.Context, since time.Time) (out []skepapi.Audited, err error) {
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

func decodeRecords(b *cluster.AuditBatch) (records []skepapi.Audited, err error) {
	text, err := snappy.Decode(nil, b.Records)
	if err != nil {
		return nil, err
	}
	err = jsonv2.Unmarshal(text, &records) // for speed: each trim decodes the whole log
	return records, err
}

func byTime(a, b skepapi.Audited) int { return a.Time.Compare(b.Time) }

// WatchAudit returns a channel that is signalled when the audit log has new records, and a function that ends the
// watch.
func (a *API) WatchAudit() (<-chan struct{}, func()) { return a.calls.Store.Watch(store.KindAudit) }

// AddAudit writes records to the audit log, together in one entry.
func (a *API) AddAudit(ctx context.Context, records []skepapi.Audited) error {
	_, err := calls.Ask(ctx, a.calls, "audit.add", records, a.addAudit)
	return err
}

func (a *API) addAudit(ctx context.Context, records []skepapi.Audited) (none, error) {
	if v := a.calls.Store.View(); v.Cluster() == nil || len(records) == 0 {
		return none{}, nil // drop the records: the journal of each host has them too
	}
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) { return planAudit(v, records, time.Now()) })
}

// planAudit returns the changes that add records to the log and keep it within its limits.
func planAudit(v store.View, records []skepapi.Audited, now time.Time) (changes []store.Change, err error) {
	cutoff, total := now.Add(-auditFor(v.Cluster())), len(records)
	var batches []*cluster.AuditBatch // the oldest first
	for _, b := range store.Audits.List(v) {
		if b.CreatedAt.Before(cutoff) {
			changes = append(changes, store.Audits.Delete(b))
		} else {
			batches, total = append(batches, b), total+b.Count
		}
	}
	var dropped []skepapi.Audited
	if total > maxAudited {
		var trims []store.Change
		if trims, records, dropped, err = trim(batches, records); err != nil {
			return nil, err
		}
		changes = append(changes, trims...)
	}
	notes := slices.DeleteFunc(Notes(dropped), func(r skepapi.Audited) bool { return r.Time.Before(cutoff) })
	for _, part := range [][]skepapi.Audited{records, notes} { // the next trim deletes the batch of the notes
		if len(part) == 0 {
			continue
		}
		b, err := withRecords(cluster.AuditBatch{ID: fmt.Sprintf("%019d-%s", now.UnixNano(), ident.New()[:8])}, part)
		if err != nil {
			return nil, err
		}
		changes = append(changes, store.Audits.Create(b))
	}
	return changes, nil
}

// trim drops the surplus of the stored batches and of new records. It returns the changes of the batches, the new
// records that remain, and all that are dropped.
func trim(batches []*cluster.AuditBatch, added []skepapi.Audited) (changes []store.Change, remain, dropped []skepapi.Audited, err error) {
	all := make([]skepapi.Audited, 0, maxAudited+len(added))
	starts := []int{0} // batch i is all[starts[i]:starts[i+1]]
	for _, b := range batches {
		records, _ := decodeRecords(b) // a damaged batch is deleted, since an error would block all writes
		all = append(all, records...)
		starts = append(starts, len(all))
	}
	all = append(all, added...)
	surplus, rewritten := Surplus(all, maxAudited-auditSlack), 0
	for i, b := range batches {
		stay, gone := Split(all[starts[i]:starts[i+1]], surplus[starts[i]:])
		switch {
		case len(stay) == 0:
			changes = append(changes, store.Audits.Delete(b))
		case len(gone) == 0 || rewritten > maxRewritten:
			continue
		default:
			if b, err = withRecords(*b, stay); err != nil {
				return nil, nil, nil, err
			}
			changes, rewritten = append(changes, store.Audits.Update(b)), rewritten+len(b.Records)
		}
		dropped = append(dropped, gone...)
	}
	remain, gone := Split(added, surplus[starts[len(batches)]:])
	return changes, remain, append(dropped, gone...), nil
}

// withRecords returns a batch with other records, of which there is at least one.
func withRecords(b cluster.AuditBatch, records []skepapi.Audited) (*cluster.AuditBatch, error) {
	text, err := json.Marshal(records)
	b.Count, b.Last, b.Records = len(records), slices.MaxFunc(records, byTime).Time, snappy.Encode(nil, text)
	return &b, err
}
