package feedserver

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// maxSiteChecks limits the checks that wait for the gateway of a node.
const maxSiteChecks = 256

// ServeSiteCheck is the handler for streams of the kind nodeapi.KindSiteCheck.
func (s *Server) ServeSiteCheck(ctx context.Context, decode func(any) error, send func([]byte) error) error {
	var check feed.SiteCheck
	if err := decode(&check); err != nil {
		return err
	}

	r := s.current()
	if r == nil {
		return errs.Unavailablef("this node has no gateway")
	}

	answer := make(chan feed.Visit, 1)
	id, err := r.beginCheck(check, answer)
	if err != nil {
		return err
	}
	defer r.endCheck(id)

	select {
	case visit := <-answer:
		raw, err := json.Marshal(visit)
		if err != nil {
			return err
		}

		return send(raw)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// beginCheck passes a check to a gateway, and returns its id. The result goes to answer, which must have room for it.
func (r *routes) beginCheck(check feed.SiteCheck, answer chan<- feed.Visit) (uint64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if len(r.watchers) == 0 || len(r.answers) == maxSiteChecks {
		return 0, errs.Unavailablef("the gateway takes no check now")
	}

	for w := range r.watchers {
		if !w.checksSites {
			continue
		}

		r.lastCheck++
		check.ID = r.lastCheck
		r.answers[check.ID] = answer
		w.checks = append(w.checks, check)
		w.signal()

		return check.ID, nil
	}

	return 0, errs.NotImplementedf("the gateway is too old to check sites")
}

func (r *routes) endCheck(id uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	delete(r.answers, id)
}

// checked implements feed.Source.Checked.
func (h *handlers) checked(w http.ResponseWriter, r *http.Request) error {
	body, err := readBody(w, r, maxLoad)
	if err != nil {
		return err
	}

	var answer feed.SiteAnswer
	if err := json.Unmarshal(body, &answer); err != nil {
		return errs.Invalidf("the result of a check: %v", err)
	}

	h.routes.mu.Lock()
	defer h.routes.mu.Unlock()

	if waiting := h.routes.answers[answer.ID]; waiting != nil {
		waiting <- answer.Visit
		delete(h.routes.answers, answer.ID)
	}

	return nil
}
