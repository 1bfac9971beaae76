package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// PermitProposal implements revisions.Permit.
func (s *Server) PermitProposal(ctx context.Context, as cluster.Submitter, p *skepapi.Proposal) error {
	var id *access.Identity
	if as.Rights != nil { // otherwise the submitter has all rights, and needs no identity
		id = &access.Identity{Name: as.Name, ClientRights: *as.Rights}
	}

	return s.newGuard().PermitProposal(ctx, id, p)
}

// submitterOf returns the client of a request. The result is zero for the daemon's own socket, which has all rights.
func submitterOf(r *http.Request) (s cluster.Submitter) {
	if id := access.Of(r.Context()); id != nil {
		s.Name, s.Rights = id.Name, &id.ClientRights
	}

	return s
}

// submission reads a submitted revision, and shows its writes to the authorization plugins.
func (h *stackHandlers) submission(r *http.Request) (skepapi.Submission, error) {
	s, err := jsonBody[skepapi.Submission](r)
	s.Client, s.WithWrites = submitterOf(r), false
	if err != nil || s.DryRun || !h.server.hasPlugins() {
		return s, err
	}

	stacks, err := h.control()
	if err != nil {
		return s, err
	}

	trial := s
	trial.DryRun, trial.WithWrites = true, true
	plan, err := stacks.Submit(r.Context(), callOf(r, trial))
	if err != nil || plan.Writes == nil { // a repeated submission has none
		return s, err
	}

	return s, h.server.askAboutWrites(r, plan.Writes)
}

// askAboutWrites asks the authorization plugins about the request by which the client would make each change of services
// itself. They would otherwise only see a body that they do not know.
func (s *Server) askAboutWrites(r *http.Request, writes *skepapi.Proposal) error {
	ask := func(method, path string, body []byte) error {
		x := exchangeFor(r)
		x.RequestMethod, x.RequestURI, x.RequestBody = method, "/v"+MaxAPIVersion+path, body
		return s.Plugins.Request(r.Context(), x)
	}

	for _, id := range writes.Removed {
		if err := ask(http.MethodDelete, "/services/"+id, nil); err != nil {
			return err
		}
	}

	for _, service := range writes.Services {
		path := "/services/create"
		if service.ID != "" {
			path = "/services/" + service.ID + "/update"
		}

		spec, err := json.Marshal(service.Spec)
		if err == nil {
			err = ask(http.MethodPost, path, spec)
		}
		if err != nil {
			return fmt.Errorf("service %s: %w", service.Spec.Name, err)
		}
	}

	return nil
}

func firstRevision(r *http.Request) (int, error) {
	from, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("from"), "0"))
	if err != nil || from < 0 {
		return 0, errs.Invalidf("the parameter from must be the number of a revision")
	}

	return from, nil
}

// refuseOldDeploy answers a route that the manual lists, and that revisions have replaced.
func refuseOldDeploy(http.ResponseWriter, *http.Request) error {
	return errs.Invalidf("this client is too old to deploy to skep %s: upgrade it", cluster.CurrentRelease)
}
