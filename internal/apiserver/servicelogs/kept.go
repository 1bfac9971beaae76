package servicelogs

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/keptlog"
)

// KindKept is the kind of stream that carries the logs which a node has kept of a service's tasks, ordered by time.
const KindKept = "kept-logs"

const (
	maxLanes = 256         // limits the logs that are open at the same time
	lateLine = time.Minute // how much later than the end of its container a line may be stamped
)

// ServeKept returns a node's dispatch.StreamHandler for streams of KindKept.
func ServeKept(archive *keptlog.Store) func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		req, pattern, err := decodeRequest(decode)
		if err != nil {
			return err
		}
		logs := slices.DeleteFunc(archive.List(), func(l keptlog.Log) bool {
			return l.ServiceID != req.Service || l.Ended.Add(lateLine).Before(req.Since)
		})
		var reads []readFunc
		for _, lane := range lanes(logs) {
			reads = append(reads, func(ctx context.Context, opts engine.LogsOptions, yield func(Entry) error) error {
				for _, l := range lane {
					if err := readKept(archive, l).matching(pattern)(ctx, opts, yield); err != nil || ctx.Err() != nil {
						return err
					}
				}
				return nil
			})
		}
		opts, last := req.options(), req.Tail
		if req.GrepTail > 0 {
			last = req.GrepTail
		}
		return merge(ctx, reads, opts, last, sender(send))
	}
}

// readKept returns the readFunc of a kept log. One that is removed meanwhile is empty.
func readKept(archive *keptlog.Store, l keptlog.Log) readFunc {
	return func(ctx context.Context, opts engine.LogsOptions, yield func(Entry) error) error {
		return engine.ReadLogFiles(ctx, archive.Path(l), opts, func(e engine.LogEntry) error {
			return yield(Entry{LogEntry: e, TaskID: l.TaskID, Slot: l.Slot})
		})
	}
}

// lanes divides logs into sequences whose containers have lived one after another. A crash loop leaves thousands of
// logs, and a merge of the sequences has only one log of each open.
func lanes(logs []keptlog.Log) (all [][]keptlog.Log) {
	slices.SortFunc(logs, func(a, b keptlog.Log) int { return a.Created.Compare(b.Created) })
	for n, l := range logs {
		i := slices.IndexFunc(all, func(lane []keptlog.Log) bool { return !lane[len(lane)-1].Ended.After(l.Created) })
		switch {
		case i >= 0:
		case len(all) < maxLanes:
			i, all = len(all), append(all, nil)
		default: // no lane is free: share one, although its lines then come out of order
			i = n % maxLanes
		}
		all[i] = append(all[i], l)
	}
	return all
}
