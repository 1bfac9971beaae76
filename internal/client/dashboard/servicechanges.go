package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// current returns the service that a form is about, read past the cache, and a deep copy of its spec to modify.
func (v *visit) current(ctx context.Context) (svc swarm.Service, spec swarm.ServiceSpec, err error) {
	r, err := v.API.ServiceInspect(ctx, v.PathValue("id"), client.ServiceInspectOptions{})
	if err != nil {
		return svc, spec, err
	}
	raw, err := json.Marshal(r.Service.Spec) // a copy that may be changed
	if err != nil {
		return svc, spec, err
	}
	return r.Service, spec, json.Unmarshal(raw, &spec)
}

// update completes c as the change that updates a service with o: it adds the differences and the apply function.
func (v *visit) update(ctx context.Context, svc swarm.Service, o client.ServiceUpdateOptions, c *change) (*change, error) {
	networks, err := v.networkNames(ctx)
	if err != nil {
		return nil, err
	}
	restarts := o.Spec.TaskTemplate.ForceUpdate != svc.Spec.TaskTemplate.ForceUpdate // a forced update changes no setting
	if o.Rollback == "" && !restarts {
		c.Differences = specdiff.Compare(svc.Spec, o.Spec, networks)
	} else if o.Rollback != "" && svc.PreviousSpec != nil {
		c.Differences = specdiff.Compare(svc.Spec, *svc.PreviousSpec, networks)
		c.Differences = slices.DeleteFunc(c.Differences, func(d skepapi.FieldChange) bool { return d.Field == "force_update" })
	}

	switch ns := svc.Spec.Labels[compose.LabelStack]; {
	case ns == "" || restarts:
	case o.Rollback == "" && becomesSetting(ctx, v, svc.Spec, o.Spec, c.Differences):
		c.Notes = append(c.Notes, fmt.Sprintf("The stack %s stores this, and deploys keep it. Its file does not change.", ns))
	case !warnOfNextCommit(ctx, v.source, ns, c):
		c.Notes = append(c.Notes, fmt.Sprintf("The next deploy of the stack %s sets it back, unless its file says the same.", ns))
	}

	o.Version, o.RegistryAuthFrom = svc.Version, swarm.RegistryAuthFromSpec
	c.apply = func(ctx context.Context) ([]string, error) {
		r, err := v.API.ServiceUpdate(ctx, svc.ID, o)
		return r.Warnings, err
	}
	return c, nil
}

// becomesSetting reports whether the managers store the whole update of a service with its stack.
func becomesSetting(ctx context.Context, v *visit, from, to swarm.ServiceSpec, differences []skepapi.FieldChange) bool {
	scales := len(differences) == 1 && differences[0].Field == "replicas"
	if !scales && !onlyAddsHostNames(from, to, differences) {
		return false
	}

	live, err := stack.Client{API: v.API}.Live(ctx, from.Labels[compose.LabelStack])
	if err != nil || live.Service(from.Name) == nil {
		return false
	}

	return !scales || plan.Scalable(live.Service(from.Name))
}

// onlyAddsHostNames reports whether an update keeps the host names of a service, and changes nothing but their label.
func onlyAddsHostNames(from, to swarm.ServiceSpec, differences []skepapi.FieldChange) bool {
	if len(differences) != 1 || differences[0].Field != "deploy.labels."+labels.HTTPHost {
		return false
	}

	before, after := plan.ClaimsIn(&from), plan.ClaimsIn(&to)
	return len(after) > len(before) && !slices.ContainsFunc(before, func(claim labels.HostPath) bool { return !slices.Contains(after, claim) })
}

func scaleService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseUint(strings.TrimSpace(v.PostFormValue("replicas")), 10, 31)
	if err != nil {
		return nil, errs.Invalidf("the number of tasks must be 0 or more, not %q", v.PostFormValue("replicas"))
	}
	switch {
	case spec.Mode.Replicated != nil:
		spec.Mode.Replicated.Replicas = &n
	case spec.Mode.ReplicatedJob != nil:
		spec.Mode.ReplicatedJob.TotalCompletions = &n
	default:
		return nil, errs.Invalidf("the service %s has a task on each node: constraints say on which", svc.Spec.Name)
	}
	c := &change{
		Title: "Scale " + svc.Spec.Name, Button: "Scale", Commands: equivalentCommand("service", "scale", fmt.Sprintf("%s=%d", svc.Spec.Name, n)),
		Said: fmt.Sprintf("%s is being scaled to %d", svc.Spec.Name, n),
	}
	volumes, _ := v.nodeVolumes(ctx) // the label alone keeps a volume too
	if c.Warning = advice.SharingQuestion(&spec, volumes); c.Warning != "" {
		c.Button, c.Danger = "Scale anyway", true
	} else if n == 0 {
		c.Warning = outageWarning(ctx, v.source, svc)
	}
	return v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec}, c)
}

func restartService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	spec.TaskTemplate.ForceUpdate++
	return v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec}, &change{
		Title: "Restart " + svc.Spec.Name, Button: "Restart", Commands: equivalentCommand("service", "update", "--force", svc.Spec.Name),
		Notes: []string{"All tasks are replaced, " + pace(spec.UpdateConfig) + "."}, Said: svc.Spec.Name + " is being restarted",
	})
}

// pace says in which steps an update replaces tasks.
func pace(u *swarm.UpdateConfig) string {
	switch {
	case u == nil || u.Parallelism == 1:
		return "one after the other"
	case u.Parallelism == 0:
		return "at once"
	}
	return fmt.Sprintf("%d at a time", u.Parallelism)
}

func rollbackService(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	if svc.PreviousSpec == nil {
		return nil, errs.Invalidf("the service %s has not been updated: there is nothing to return to", svc.Spec.Name)
	}
	return v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec, Rollback: "previous"}, &change{
		Title: "Roll back " + svc.Spec.Name, Button: "Roll back", Commands: equivalentCommand("service", "rollback", svc.Spec.Name),
		Said: svc.Spec.Name + " is being rolled back",
	})
}

func removeService(ctx context.Context, v *visit) (*change, error) {
	svc, _, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	return &change{
		Warning: outageWarning(ctx, v.source, svc),
		Title:   "Remove " + svc.Spec.Name, Button: "Remove", Danger: true, Commands: equivalentCommand("service", "rm", svc.Spec.Name),
		Notes: []string{"Its tasks end. Volumes stay."}, Said: svc.Spec.Name + " is removed", URL: Path + "services",
		apply: func(ctx context.Context) ([]string, error) {
			_, err := v.API.ServiceRemove(ctx, svc.ID, client.ServiceRemoveOptions{})
			return nil, err
		},
	}, nil
}

// outageWarning names the sites that go offline without some services. It returns "" if there are none.
func outageWarning(ctx context.Context, s *source, gone ...swarm.Service) string {
	warning := ""
	if slices.ContainsFunc(gone, func(svc swarm.Service) bool { return svc.Spec.Name == cluster.GatewayService }) {
		warning = "This is the gateway: without it, no host name is served. "
		gone, _ = s.services(ctx) // the warning holds without the list
	}
	var sites []string
	gateway, _ := read[skepapi.GatewayStatus](ctx, s, pathGateway)
	addresses := addressesAt(gateway)
	for _, svc := range gone {
		for _, a := range addresses[svc.ID] {
			sites = append(sites, a.Text)
		}
	}
	if len(sites) > 0 {
		warning += "These sites go offline: " + joinNames(sites) + "."
	}
	return warning
}
