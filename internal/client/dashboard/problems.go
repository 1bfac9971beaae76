package dashboard

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const examineEvery = time.Minute

// cookieAcknowledged has the keys of the warnings that a browser has acknowledged. app.js writes it.
const cookieAcknowledged = "skep-acknowledged"

// problemRow is a problem in a list.
type problemRow struct {
	overview.Incident
	Mark overview.Mark
	Key  string // by which a warning is acknowledged; it changes with the text. Errors have none.
}

// problemList is what is wrong with the swarm or with the manager that answers.
type problemList struct{ Open, Notes, Acknowledged []problemRow }

// withNotesApart returns the list with the problems of SeverityNote moved from Open to Notes.
func (l problemList) withNotesApart() problemList {
	out := problemList{Acknowledged: l.Acknowledged}
	for _, p := range l.Open {
		if p.Severity == skepapi.SeverityNote {
			out.Notes = append(out.Notes, p)
		} else {
			out.Open = append(out.Open, p)
		}
	}
	return out
}

// problems returns the managers' list. After an error, the list has that error.
func (s *source) problems(ctx context.Context) overview.Problems {
	all, _ := cached(ctx, s, "problems", func(ctx context.Context) (overview.Problems, error) {
		all, err := overview.ReadProblems(ctx, func(ctx context.Context, path string, to any) error { return s.get(ctx, path, nil, to) })
		if err != nil {
			all.Add(skepapi.SeverityError, cluster.Problem{Title: "The problems are not known", Reason: message(err)})
		}
		return all, nil
	})
	return all
}

// allProblems lists what is wrong. The manager's own checks run in the background, since they take some seconds.
func (v *visit) allProblems(ctx context.Context) overview.Problems {
	nodes, _ := v.nodes(ctx) // they and info matter only for a daemon without the list
	info, _ := v.info(ctx)
	findings := cachedInBackground(v.source, "doctor", examineEvery, func(ctx context.Context) (found []skepapi.Finding, err error) {
		if v.can(ctx).ReadSwarm { // otherwise the denied request would be in the audit log
			err = v.get(ctx, "/doctor", nil, &found)
		}
		return found, err
	})
	return v.problems(ctx).WithHost(nodes, info, findings)
}

// listProblems returns a row for each cause, and sets apart those that the browser has acknowledged.
func (v *visit) listProblems(all overview.Problems) (list problemList) {
	for _, p := range all.Incidents() {
		row := problemRow{Incident: p, Mark: overview.Bad}
		if p.Severity == skepapi.SeverityNote {
			row.Mark = overview.Busy
		}
		if p.Severity != skepapi.SeverityError && len(p.Consequences) == 0 {
			sum := sha256.Sum256([]byte(p.Title + "\n" + p.Reason))
			row.Key = hex.EncodeToString(sum[:6])
		}
		if row.Key != "" && v.acknowledged(row.Key) {
			list.Acknowledged = append(list.Acknowledged, row)
		} else {
			list.Open = append(list.Open, row)
		}
	}
	return list
}

// acknowledged reports whether the browser has acknowledged a key: a problemRow.Key, or "steps" for the next steps.
func (v *visit) acknowledged(key string) bool {
	cookie, err := v.Cookie(cookieAcknowledged)
	return err == nil && strings.Contains(cookie.Value, key)
}
