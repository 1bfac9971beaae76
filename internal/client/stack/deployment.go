package stack

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"iter"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Deployment is a revision that can be submitted, with the leader's plan for it.
type Deployment struct {
	skepapi.Plan
	// Want is the stack of the files. It is nil for a rollback and a restart.
	Want *compose.Stack
	// Notes say what the user of the dashboard should know, and Exists means that the stack has services already.
	Notes  []string
	Exists bool

	api     client.APIClient
	request skepapi.Submission
	// live is what the stack runs. It is zero unless Want is set.
	live revision.Content
	// target is the stack of a stored revision, such as the one to which a rollback returns, or nil.
	target *compose.Stack
	// resolved means that registries were asked for the digests of images.
	resolved bool
}

// newDeployment asks the leader for the plan of a submission. If the swarm would refuse it, the result has a Refusal.
func newDeployment(ctx context.Context, api client.APIClient, stack string, s skepapi.Submission) (*Deployment, error) {
	d := &Deployment{api: api, request: s}
	d.request.Key, d.request.Templates = rand.Text(), nil

	s.DryRun = true
	if err := rawapi.CallJSON(ctx, api, "POST", pathOf(stack, "revisions"), s, &d.Plan); err != nil {
		return nil, err
	}
	d.request.BackTo = d.BackTo // a repeated submission must not go back further
	return d, nil
}

// planContent is newDeployment for a content. It completes that from the stack's present state, have. s has the options.
func planContent(ctx context.Context, api client.APIClient, c revision.Content, have *revision.State, s skepapi.Submission) (*Deployment, error) {
	c.Number, c.Labels = 1, revision.SharedLabels(have.Live(), c.Stack) // the leader chooses the number
	if s.Limit != "" {
		c.Labels = maps.Collect(maps.All(c.Labels))
		c.Labels[labels.AuthorRevision] = s.Limit
	}

	stored := c
	if s.Edit == nil { // the content of an edit has its references already
		stored.Stack = revision.WithReferences(c.Stack)
	}
	spec, err := stored.Spec()
	if err != nil {
		return nil, err
	}

	s.Cause, s.Content, s.Templates = cmp.Or(s.Cause, cluster.ByHand), &spec, map[string][]byte{}
	for kind, all := range map[skepapi.ObjectKind][]compose.Payload{skepapi.KindSecret: c.Stack.Secrets, skepapi.KindConfig: c.Stack.Configs} {
		for _, p := range all {
			if p.Templating != nil || len(p.Data) == 0 {
				s.Templates[string(kind)+" "+p.Name] = p.Data
			}
		}
	}

	d, err := newDeployment(ctx, api, c.Stack.Name, s)
	if err != nil {
		return nil, err
	}
	d.Want, d.live, d.Exists = c.Stack, have.Live(), len(have.Services) > 0
	return d, nil
}

// refusal returns the error with which the swarm would refuse the deployment, or nil.
func (d *Deployment) refusal() error {
	if d.Refusal == "" {
		return nil
	}
	return errs.Invalidf("%s", d.Refusal)
}

// Service returns the wanted service with a name in the swarm, or nil.
func (d *Deployment) Service(name string) *compose.Service {
	if d.Want == nil {
		return nil
	}
	return (&revision.Content{Stack: d.Want}).Service(name)
}

// written returns the steps that create or update a wanted service, each with that service.
func (d *Deployment) written() iter.Seq2[*skepapi.PlanStep, *compose.Service] {
	return writtenIn(d.Steps, cmp.Or(d.Want, &compose.Stack{}))
}

// writtenIn is Deployment.written for the services of any stack.
func writtenIn(steps []skepapi.PlanStep, stack *compose.Stack) iter.Seq2[*skepapi.PlanStep, *compose.Service] {
	content := &revision.Content{Stack: stack}
	return func(yield func(*skepapi.PlanStep, *compose.Service) bool) {
		for i, s := range steps {
			if !s.WritesService() {
				continue
			}
			if service := content.Service(s.Name); service != nil && !yield(&steps[i], service) {
				return
			}
		}
	}
}

// translations returns the lines that say how the object of a step differs from the files.
func (d *Deployment) translations(s skepapi.PlanStep) []string {
	return cmp.Or(d.Want, &compose.Stack{}).Translations[[2]string{string(s.Kind), s.Name}]
}

// samePlan reports whether two deployments make the same changes.
func (d *Deployment) samePlan(other *Deployment) bool {
	return slices.EqualFunc(d.Steps, other.Steps, func(a, b skepapi.PlanStep) bool {
		return a.Verb == b.Verb && a.Name == b.Name && a.Kind == b.Kind && a.ID == b.ID && slices.Equal(a.Changes, b.Changes)
	})
}

// submit hands the revision to the leader, and returns it. Its networks, secrets and configs must exist.
func (d *Deployment) submit(ctx context.Context) (*cluster.Revision, error) {
	var answer skepapi.Plan
	err := rawapi.CallJSON(ctx, d.api, "POST", pathOf(d.Stack, "revisions"), d.request, &answer)
	if err == nil && answer.Revision == nil {
		err = errors.New("the managers have answered without a revision")
	}
	return answer.Revision, err
}

// Run accepts the risks of the plan and submits the revision. It returns warnings, and does not wait for the leader's work.
func (d *Deployment) Run(ctx context.Context) (warnings []string, _ error) {
	objects := objectWriter{api: d.api, out: io.Discard, warn: func(text string) { warnings = append(warnings, text) }}
	for _, s := range d.Steps {
		if err := objects.write(ctx, s, d.Want); err != nil {
			return nil, objects.undo(ctx, err)
		}
	}

	d.request.Accepted = d.Risks
	r, err := d.submit(ctx)
	switch {
	case taskwait.Temporary(err): // the revision may have arrived, and then needs the objects
		return nil, err
	case err != nil:
		return nil, objects.undo(ctx, err)
	case r.Phase == cluster.Blocked:
		warnings = append(warnings, "The revision is blocked by new risks:"+revision.RiskLines(r.Blocked))
	}
	return warnings, nil
}

// readHistory returns the revisions of a stack from a number on. If that is not 0, the result has the state of the services.
func readHistory(ctx context.Context, api client.APIClient, stack string, from int) (h skepapi.History, err error) {
	err = rawapi.CallJSON(ctx, api, "GET", pathOf(stack, "revisions?from="+strconv.Itoa(from)), nil, &h)
	return h, err
}

// noRevisions makes readHistory leave out all revisions.
const noRevisions = math.MaxInt32

// readState returns the objects of a stack, with State.LiveID and State.Volumes, and its history from a number on.
func readState(ctx context.Context, api client.APIClient, stack string, from int) (have *revision.State, h skepapi.History, _ error) {
	volumes := []skepapi.NodeVolume{}
	err := rawapi.Concurrently(func() (err error) {
		have, err = revision.Read(ctx, api, stack)
		return err
	}, func() (err error) {
		if h, err = readHistory(ctx, api, stack, from); err == nil {
			err = rawapi.GetJSON(ctx, api, "/skep/volumes", &volumes)
		}
		return err
	})
	if err != nil {
		return nil, h, err
	}

	have.LiveID, have.Volumes = h.LiveConfig, volumes
	return have, h, nil
}
