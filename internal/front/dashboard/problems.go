package dashboard

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/skep-dev/skep/internal/front/overview"
)

const (
	examineEvery = time.Minute
	maxAnswer    = 32 << 20 // bytes of an answer for which Docker's client has no method
)

// problems lists what is wrong, the worst first. The manager's own checks run in the background,
// since they take some seconds.
func (s *source) problems(ctx context.Context) []overview.Problem {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return []overview.Problem{{Mark: overview.Bad, Title: "The nodes are not known", Text: message(err)}}
	}
	info, _ := s.info(ctx) // after an error there are no warnings
	return overview.Problems(nodes, info, later(s, "doctor", examineEvery, s.examine))
}

// examine returns the findings of the manager's own checks. Other engines have none.
func (s *source) examine(ctx context.Context) (found []overview.Finding, err error) {
	err = s.get(ctx, "/doctor", nil, &found)
	return found, err
}

// get reads an answer for which Docker's client has no method.
func (s *source) get(ctx context.Context, path string, query map[string][]string, to any) error {
	body, err := s.raw.Do(ctx, "GET", path, query, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	data, err := io.ReadAll(io.LimitReader(body, maxAnswer)) // to the end, so that the connection can be used again
	if err != nil {
		return err
	}
	return json.Unmarshal(data, to)
}
