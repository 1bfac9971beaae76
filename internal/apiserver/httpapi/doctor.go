package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/doctor"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Doctor checks this host and the networks of the swarm. *doctor.Doctor implements it.
type Doctor interface {
	Examine(ctx context.Context, problems []skepapi.ProblemStatus) []doctor.Finding
	ExamineNetwork(ctx context.Context, problems []skepapi.ProblemStatus) ([]doctor.Finding, error)
}

// doctorHandlers serves `skep doctor` and `skep network doctor`.
type doctorHandlers struct {
	host   *Host
	doctor Doctor
	guard  *access.Guard
}

func (h *doctorHandlers) routes() []route {
	return []route{
		{"GET /doctor", reads, slow, 0, h.examine}, // calls other managers
		{"GET /doctor/network", reads, slow, 0, h.examineNetwork},
	}
}

func (h *doctorHandlers) examine(w http.ResponseWriter, r *http.Request) error {
	problems, err := h.host.problems(r)
	if err != nil {
		return err
	}
	found := append(h.doctor.Examine(r.Context(), problems), h.examineRights(r.Context())...)
	if !rightsOf(r).Limited() { // only admins may list the grants
		found = append(found, h.examineTrust(r.Context())...)
	}
	return writeJSON(w, r, http.StatusOK, access.Public{Value: found})
}

// examineTrust names the clients from which seals do not protect. That is no fault, so the finding is no warning.
func (h *doctorHandlers) examineTrust(ctx context.Context) []doctor.Finding {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	names, err := h.guard.Trusted(ctx)
	if err != nil || len(names) == 0 { // examineRights reports that the clients cannot be listed
		return nil
	}
	return []doctor.Finding{{
		About: "access", Level: doctor.OK,
		Text: "note: these clients can write and no seal limits them, so they must be trusted: " + strings.Join(names, ", "),
		Do:   "for those that only deploy a stack, seal it: skep stack seal STACK",
	}}
}

// examineRights names the services that their authors could not create today.
func (h *doctorHandlers) examineRights(ctx context.Context) (found []doctor.Finding) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	all, err := h.guard.Review(ctx)
	for _, x := range all {
		text := fmt.Sprintf("%s is the author of the service %s and could not create it today: %v", x.Client, x.Service, x.Reason)
		found = append(found, doctor.Finding{About: "access", Level: doctor.Warning, Text: text, Do: fmt.Sprintf(
			"the service keeps running; remove it, grant the missing right with 'skep access update', or approve it: skep service update --label-add %s=%s %s",
			labels.Author, cluster.AuthorAdmin, x.Service)})
	}
	if err != nil {
		found = append(found, doctor.Finding{About: "access", Level: doctor.Warning, Text: "the services of limited clients were not checked: " + err.Error()})
	}
	return found
}

func (h *doctorHandlers) examineNetwork(w http.ResponseWriter, r *http.Request) error {
	problems, err := h.host.problems(r)
	if err != nil {
		return err
	}
	found, err := h.doctor.ExamineNetwork(r.Context(), problems)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, access.Public{Value: found})
}
