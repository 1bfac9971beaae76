package dashboard

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/front/overview"
)

const examineEvery = time.Minute

// cookieAcknowledged has the keys of the warnings that a browser has acknowledged. app.js writes it.
const cookieAcknowledged = "skep-acknowledged"

// problemRow is a problem in a list.
type problemRow struct {
	overview.Problem
	Key string // by which a warning is acknowledged; it changes with the text. Errors have none.
}

// problemList is what is wrong with the swarm or with the manager that answers.
type problemList struct{ Open, Acknowledged []problemRow }

// problems lists what is wrong. The manager's own checks run in the background, since they take some seconds.
func problems(ctx context.Context, v *visit) (list problemList) {
	nodes, err := v.nodes(ctx)
	if err != nil {
		list.Open = []problemRow{{Problem: overview.Problem{Mark: overview.Bad, Title: "The nodes are not known", Text: message(err)}}}
		return list
	}
	info, _ := v.info(ctx) // after an error there are no warnings
	findings := cachedInBackground(v.source, "doctor", examineEvery, func(ctx context.Context) (found []overview.Finding, err error) {
		if v.can(ctx).ReadSwarm { // otherwise the denied request would be in the audit log
			err = v.get(ctx, "/doctor", nil, &found)
		}
		return found, err
	})
	cookie, errCookie := v.Cookie(cookieAcknowledged)
	for _, p := range overview.Problems(nodes, info, findings) {
		row := problemRow{Problem: p}
		if p.Mark != overview.Bad {
			sum := sha256.Sum256([]byte(p.Title + "\n" + p.Text))
			row.Key = hex.EncodeToString(sum[:6])
		}
		if row.Key != "" && errCookie == nil && strings.Contains(cookie.Value, row.Key) {
			list.Acknowledged = append(list.Acknowledged, row)
		} else {
			list.Open = append(list.Open, row)
		}
	}
	return list
}
