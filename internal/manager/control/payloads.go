package control

import (
	"bytes"
	"context"
	"regexp"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Payloads implements the calls about secrets and configs, which only differ in whether users can
// read the content. T is the stored object, Spec is what users write, and Shown is what they read.
type Payloads[T, Spec, Shown any] struct {
	calls       *calls.Table
	store       *store.Store
	noun        *store.Noun[T]
	limit       int // one more than the largest size
	object      func(id string, spec *Spec) *T
	spec        func(*T) *Spec
	asSecret    func(*Spec) *swarm.SecretSpec
	annotations func(*Spec) *swarm.Annotations
	toAPI       func(*T) Shown
}

// List lists the objects that match the filters.
func (p *Payloads[T, Spec, Shown]) List(ctx context.Context, f Filters) ([]Shown, error) {
	return calls.Ask(ctx, p.calls, p.noun.Name+"s", listReq{f}, p.list)
}

func (p *Payloads[T, Spec, Shown]) list(_ context.Context, r listReq) ([]Shown, error) {
	if err := filters.Check(r.Filters, filters.Payloads); err != nil {
		return nil, err
	}
	var out []Shown
	for _, o := range p.noun.List(p.store.View()) {
		if payloadMatches(r.Filters, p.noun.Head(o).ID, p.annotations(p.spec(o))) {
			out = append(out, p.toAPI(o))
		}
	}
	return out, nil
}

// Get returns an object.
func (p *Payloads[T, Spec, Shown]) Get(ctx context.Context, ref string) (Shown, error) {
	return calls.Ask(ctx, p.calls, p.noun.Name, refReq{ref}, p.get)
}

func (p *Payloads[T, Spec, Shown]) get(_ context.Context, r refReq) (out Shown, err error) {
	o, err := findNoun(p.store.View(), p.noun, r.Ref)
	if err != nil {
		return out, err
	}
	return p.toAPI(o), nil
}

// Create creates an object and returns its id.
func (p *Payloads[T, Spec, Shown]) Create(ctx context.Context, spec Spec) (string, error) {
	return calls.Ask(ctx, p.calls, p.noun.Name+".create", spec, p.create)
}

func (p *Payloads[T, Spec, Shown]) create(ctx context.Context, spec Spec) (string, error) {
	secret := p.asSecret(&spec)
	if err := checkPayload(p.noun.Name, p.limit, secret); err != nil {
		return "", err
	}
	if err := labels.Check(nounOf[p.noun.Name], secret.Labels, nil); err != nil {
		return "", err
	}
	if err := checkCertificate(secret); err != nil {
		return "", err
	}
	c := p.noun.Create(p.object(ident.New(), &spec))
	return c.ID, p.calls.Propose(ctx, c)
}

// Update changes the labels of an object. Other fields cannot change.
func (p *Payloads[T, Spec, Shown]) Update(ctx context.Context, ref string, version uint64, spec Spec) error {
	_, err := calls.Ask(ctx, p.calls, p.noun.Name+".update", updateReq[Spec]{ref, version, spec}, p.update)
	return err
}

func (p *Payloads[T, Spec, Shown]) update(ctx context.Context, r updateReq[Spec]) (none, error) {
	old, err := findNoun(p.store.View(), p.noun, r.Ref)
	if err != nil {
		return none{}, err
	}
	if err := checkRelabelling(p.asSecret(p.spec(old)), p.asSecret(&r.Spec)); err != nil {
		return none{}, err
	}
	if err := labels.Check(nounOf[p.noun.Name], p.annotations(&r.Spec).Labels, p.annotations(p.spec(old)).Labels); err != nil {
		return none{}, err
	}
	head := p.noun.Head(old)
	if r.Version != head.Meta.Version {
		return none{}, outOfSequence()
	}
	spec := *p.spec(old)
	p.annotations(&spec).Labels = p.annotations(&r.Spec).Labels
	if err := checkCertificate(p.asSecret(&spec)); err != nil {
		return none{}, err
	}
	updated := p.object(head.ID, &spec)
	*p.noun.Head(updated).Meta = *head.Meta
	return none{}, p.calls.Propose(ctx, p.noun.Update(updated))
}

// Remove removes an object that no service uses.
func (p *Payloads[T, Spec, Shown]) Remove(ctx context.Context, ref string) error {
	_, err := calls.Ask(ctx, p.calls, p.noun.Name+".remove", refReq{ref}, p.remove)
	return err
}

func (p *Payloads[T, Spec, Shown]) remove(ctx context.Context, r refReq) (none, error) {
	v := p.store.View()
	o, err := findNoun(v, p.noun, r.Ref)
	if err != nil {
		return none{}, err
	}
	if err := checkUnused(v, p.noun, o); err != nil {
		return none{}, err
	}
	c := p.noun.Delete(o)
	c.Expect = 0 // delete whichever version it has by now
	return none{}, p.calls.Propose(ctx, c)
}

var payloadName = regexp.MustCompile(`^[a-zA-Z0-9]+(?:[a-zA-Z0-9\-_.]*[a-zA-Z0-9])?$`)

// checkPayload validates a new secret or config. limit is one more than the largest size.
func checkPayload(noun string, limit int, s *swarm.SecretSpec) error {
	if len(s.Name) > 64 || !payloadName.MatchString(s.Name) {
		return invalid("invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]")
	}
	if s.Driver != nil {
		return checkDriverSecret(s)
	}
	if len(s.Data) == 0 || len(s.Data) >= limit {
		return invalid("%s data must be larger than 0 and less than %d bytes", noun, limit)
	}
	if err := checkPayloadTemplate(s.Templating, s.Data); err != nil {
		return err
	}
	return checkLabels(s.Labels)
}

// checkDriverSecret validates a secret with a driver. The driver is called only when a task needs the
// secret.
func checkDriverSecret(s *swarm.SecretSpec) error {
	switch {
	case s.Driver.Name == "":
		return invalid("secret driver must have a name")
	case len(s.Driver.Options) > 0:
		return invalid("a secret driver has no options: it gets the labels of the secret")
	case len(s.Data) > 0:
		return invalid("a secret that the driver %s keeps has no data of its own", s.Driver.Name)
	}
	if err := checkPayloadTemplate(s.Templating, nil); err != nil {
		return err
	}
	return checkLabels(s.Labels)
}

// checkRelabelling returns an error if an update changes more than labels.
func checkRelabelling(old, updated *swarm.SecretSpec) error {
	if updated.Name != old.Name || len(updated.Data) > 0 && !bytes.Equal(updated.Data, old.Data) {
		return invalid("only updates to Labels are allowed%s", stackHint(old, updated))
	}
	return checkEachLabel(updated.Labels).beyond(checkEachLabel(old.Labels))
}

// stackHint returns the advice to append if Docker's client changes the data of a stack's secret or config, or "".
func stackHint(old, updated *swarm.SecretSpec) string {
	if updated.Name != old.Name || old.Labels[cluster.LabelStack] == "" {
		return ""
	}

	return ": to give a stack the new content, deploy it with 'skep stack deploy'"
}

func payloadMatches(f Filters, id string, a *swarm.Annotations) bool {
	return filters.Exact(f, "names", a.Name) && filters.Prefixed(f, "name", a.Name) &&
		filters.Prefixed(f, "id", id) && filters.Labels(f, "label", a.Labels)
}
