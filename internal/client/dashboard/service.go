package dashboard

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// serviceView is the page of a service. Its tabs share it.
type serviceView struct {
	serviceRow
	Tab       string
	Update    *swarm.UpdateStatus
	Current   []taskRow // tasks that are meant to run
	Earlier   []taskRow
	Volumes   []nodeVolumeRow
	Automatic []automatic
	Settings  map[string]string
	Values    bool  // the values of environment variables are shown
	Edit      *form // nil if the client may not change the service
	Version   uint64
	CanScale  bool
	Replicas  uint64
	Previous  bool // there is a previous spec to roll back to
}

func (s *source) service(ctx context.Context, id string) (swarm.Service, error) {
	return cached(ctx, s, "service "+id, func(ctx context.Context) (swarm.Service, error) {
		// Only ServiceList returns the numbers of tasks, so the service is listed after its ID is known.
		r, err := s.api.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
		if err != nil {
			return swarm.Service{}, err
		}
		all, err := s.api.ServiceList(ctx, client.ServiceListOptions{Filters: make(client.Filters).Add("id", r.Service.ID), Status: true})
		for _, found := range all.Items {
			if found.ID == r.Service.ID {
				return found, err
			}
		}
		return r.Service, err
	})
}

// serviceTab reads what all tabs of a service show.
func serviceTab(ctx context.Context, v *visit, tab string) (*serviceView, *view, error) {
	svc, err := v.service(ctx, v.PathValue("id"))
	if err != nil {
		return nil, nil, err
	}
	rows, err := v.rows(ctx, []swarm.Service{svc})
	if err != nil {
		return nil, nil, err
	}
	addLastLines(v.source, rows)
	shown := &serviceView{serviceRow: rows[0], Tab: tab, Update: svc.UpdateStatus, Version: svc.Version.Index, Previous: svc.PreviousSpec != nil}
	shown.Automatic = v.automation(ctx, svc)
	switch m := svc.Spec.Mode; {
	case m.Replicated != nil && m.Replicated.Replicas != nil:
		shown.CanScale, shown.Replicas = svc.Spec.Labels[labels.Scale] == "", *m.Replicated.Replicas
	case m.ReplicatedJob != nil && m.ReplicatedJob.TotalCompletions != nil:
		shown.CanScale, shown.Replicas = true, *m.ReplicatedJob.TotalCompletions
	}
	return shown, &view{Title: svc.Spec.Name, Section: "services", Template: "service", Data: shown, Search: everything}, nil
}

func showService(ctx context.Context, v *visit) (*view, error) {
	shown, page, err := serviceTab(ctx, v, "tasks")
	if err != nil {
		return nil, err
	}
	tasks, err := v.tasksOf(ctx, "service", shown.ID)
	if err != nil {
		return nil, err
	}
	for _, t := range tasks {
		if t.Current {
			shown.Current = append(shown.Current, t)
		} else {
			shown.Earlier = append(shown.Earlier, t)
		}
	}
	volumes, _ := v.nodeVolumes(ctx) // the page of volumes shows the error
	shown.Volumes = v.volumeRows(ctx, volumes, nil, func(o skepapi.NodeVolume) bool { return slices.Contains(o.Services, shown.FullName()) })
	return page, nil
}

func showServiceLogs(ctx context.Context, v *visit) (*view, error) {
	_, page, err := serviceTab(ctx, v, "logs")
	return page, err
}

func showSettings(ctx context.Context, v *visit) (*view, error) {
	shown, page, err := serviceTab(ctx, v, "settings")
	if err != nil {
		return nil, err
	}
	svc, err := v.service(ctx, shown.ID)
	if err != nil {
		return nil, err
	}
	networks, err := v.networkNames(ctx)
	if err != nil {
		return nil, err
	}
	shown.Values = v.FormValue("values") != ""
	spec := svc.Spec
	if !shown.Values {
		spec = references.Mask(spec)
	}
	shown.Settings = specdiff.Fields(spec, networks)
	delete(shown.Settings, "deploy.labels."+labels.StackReferences)
	if svc.Spec.TaskTemplate.ContainerSpec != nil && v.can(ctx).Change {
		shown.Edit = settingsForm(svc, shown.Values)
	}
	for field := range shown.Settings {
		if strings.HasPrefix(field, "environment.") && !shown.Values {
			shown.Settings[field] = hidden
		}
	}
	return page, nil
}
