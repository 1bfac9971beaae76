package plan

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// ServiceWrites returns the plan's changes of services.
func (p *Plan) ServiceWrites() (all []cluster.ServiceWrite) {
	for _, s := range p.Steps {
		if s.Kind != skepapi.KindService || s.Verb == skepapi.Keep {
			continue
		}

		w := cluster.ServiceWrite{Verb: string(s.Verb), Name: s.Name, ID: s.ID, Migrates: p.migratesIn(s)}
		w.Upgrade, _ = p.upgradeIn(s) // CheckPossible returns the error
		if s.WritesService() {
			w.ForceUpdate = s.Service.Spec.TaskTemplate.ForceUpdate
		}
		all = append(all, w)
	}

	return all
}

// resume limits a plan to those writes of the first plan that have not taken effect, so that no job runs twice.
func (p *Plan) resume(have *State) {
	writes := map[string]cluster.ServiceWrite{}
	for _, w := range p.Writes {
		writes[w.Name] = w
	}

	for i := range p.Steps {
		s := &p.Steps[i]
		w, planned := writes[s.Name]

		switch {
		case s.Kind != skepapi.KindService:
		case !planned || w.Done:
			s.Verb = skepapi.Keep
		case s.Service != nil && s.Verb != skepapi.Create:
			force := have.Service(s.Name).Spec.TaskTemplate.ForceUpdate
			s.Verb, s.Service = skepapi.Update, new(*s.Service)
			s.Service.Spec.TaskTemplate.ForceUpdate = max(force, w.ForceUpdate)

			if len(s.Changes) == 0 && force >= w.ForceUpdate && !s.retries { // it has taken effect
				s.Verb = skepapi.Keep
			}
		}
	}
}

// Pending returns the steps that change services, in their order. late selects the removals that wait until the rest has
// passed its check, or else the other steps.
func (p *Plan) Pending(late bool) []Step {
	return slices.DeleteFunc(slices.Clone(p.Steps), func(s Step) bool {
		return s.Kind != skepapi.KindService || s.Verb == skepapi.Keep || s.late != late
	})
}

// MissingObjects returns the steps that create networks and secrets. A client has created those of its files, so these are
// networks that were removed after the revision to which a rollback returns, and the versions of stored secrets.
func (p *Plan) MissingObjects() []Step {
	return slices.DeleteFunc(slices.Clone(p.Steps), func(s Step) bool { return s.Kind == skepapi.KindService || s.Verb != skepapi.Create })
}

// Cleanup returns the steps that remove networks, secrets and configs. An object that is newer than began belongs to the
// next revision, and stays.
func (p *Plan) Cleanup(began time.Time) []Step {
	return slices.DeleteFunc(slices.Clone(p.Steps), func(s Step) bool {
		return s.Kind == skepapi.KindService || s.Verb != skepapi.Remove || s.created.After(began)
	})
}

// Precedes reports whether s must be carried out before a later step. A removal comes before its successors, and in a
// rollback before all. So does a service that
// the later one depends on, or that gives up what the later one gets.
func (s Step) Precedes(later Step) bool {
	if s.Verb == skepapi.Remove || later.Service == nil {
		return s.Verb == skepapi.Remove && later.Service != nil && (s.successors == nil || s.MakesRoomFor(later))
	}

	dependency := func(a compose.After) bool { return a.Service == s.Service.Name }

	return slices.ContainsFunc(later.Service.After, dependency) || len(s.givesUp) > 0 && overlap(claimsOf(&later.Service.Spec), s.givesUp)
}

// MakesRoomFor reports whether s removes a service because another step needs something of it.
func (s Step) MakesRoomFor(other Step) bool { return slices.Contains(s.successors, other.Name) }

// givenUp returns the claims that a service loses with a new spec.
func givenUp(old, next *swarm.ServiceSpec) []string {
	kept := claimsOf(next)
	return slices.DeleteFunc(claimsOf(old), func(claim string) bool { return slices.Contains(kept, claim) })
}

// Spec returns the spec that a step writes, with the ids of its secrets and configs. idOf returns "" for one that does
// not exist yet.
func (s Step) Spec(idOf func(kind skepapi.ObjectKind, name string) string) swarm.ServiceSpec {
	var spec swarm.ServiceSpec
	encoded, _ := json.Marshal(s.Service.Spec) // a spec can always be encoded
	_ = json.Unmarshal(encoded, &spec)         // a deep copy, since the checks of rights change the spec

	for _, ref := range spec.TaskTemplate.ContainerSpec.Secrets {
		ref.SecretID = idOf(skepapi.KindSecret, ref.SecretName)
	}
	for _, ref := range spec.TaskTemplate.ContainerSpec.Configs {
		ref.ConfigID = idOf(skepapi.KindConfig, ref.ConfigName)
	}

	return spec
}

// holderOfHostName returns the id of another service of the stack that has a host name of a spec until now, or "".
func holderOfHostName(want *swarm.ServiceSpec, have *State) string {
	wanted := labels.Parse(want.Labels).HTTPHost
	if len(wanted) == 0 {
		return ""
	}

	for _, s := range have.Services {
		if s.Spec.Name != want.Name && s.Spec.Labels[labels.HTTPHost] != "" && overlap(labels.Parse(s.Spec.Labels).HTTPHost, wanted) {
			return s.ID
		}
	}

	return ""
}

const maxNoted = 4 // fields of a service that Summary lists

// Summary describes the changes of services in one line, without their values.
func (p *Plan) Summary() string {
	var words []string
	for _, s := range p.Steps {
		name := strings.TrimPrefix(s.Name, p.Stack.Name+"_")

		switch {
		case s.Kind != skepapi.KindService:
		case s.Verb == skepapi.Create:
			words = append(words, name+" is new")
		case s.Verb == skepapi.Remove:
			words = append(words, name+" removed")
		case s.Verb == skepapi.Update:
			var fields []string
			for _, c := range s.Changes {
				fields = append(fields, c.Field)
			}
			if omitted := len(fields) - maxNoted; omitted > 1 {
				fields = append(fields[:maxNoted], fmt.Sprintf("%d more", omitted))
			}
			words = append(words, name+": "+cmp.Or(strings.Join(fields, ", "), s.Why))
		}
	}

	return strings.Join(words, "; ")
}

// Overwritten lists the fields that were changed since the live revision and that the plan changes again, each as
// "FIELD of SERVICE".
func (p *Plan) Overwritten(have *State) (all []string) {
	live := have.Content(have.LiveID)
	if live == nil {
		return nil
	}

	// The settings are no changes by hand.
	bound := revision.Bind(live.Stack, have.Record.Running, &have.State)
	live = &revision.Content{Stack: newSettings(p, bound, true).stack}

	for _, s := range p.Steps {
		deployed := live.Service(s.Name)
		if s.Kind != skepapi.KindService || s.Verb != skepapi.Update || deployed == nil {
			continue
		}

		for _, drift := range specdiff.Compare(deployed.Spec, have.Service(s.Name).Spec, have.NetworkNames) {
			if slices.ContainsFunc(s.Changes, func(c skepapi.FieldChange) bool { return c.Field == drift.Field }) {
				all = append(all, drift.Field+" of "+s.Name)
			}
		}
	}

	return all
}
