package store

import (
	"bytes"
	"encoding/json"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// specText is a spec with its logged form.
type specText struct {
	spec *swarm.ServiceSpec
	text logged
}

func (s specText) json() (json.RawMessage, error) {
	if s.text.known() {
		return s.text.spec()
	}
	return json.Marshal(s.spec)
}

// logged is the logged form of a spec, or empty if the spec does not come from the log. It is
// extracted from the text of the service only when it is needed, which is rare.
type logged struct {
	json json.RawMessage
	in   field
}

// field says which spec in the text of the service it is.
type field byte

const (
	itself field = iota
	inSpec
	inPrevious
)

func (l logged) known() bool { return l.json != nil }

func (l logged) spec() (json.RawMessage, error) {
	if l.in == itself {
		return l.json, nil
	}
	var service struct{ Spec, Previous json.RawMessage }
	err := json.Unmarshal(l.json, &service)
	if l.in == inSpec {
		return service.Spec, err
	}
	return service.Previous, err
}

// loggedService is a service whose specs are encoded as given.
type loggedService struct {
	*plainService
	Spec, Previous json.RawMessage
}

type plainService cluster.Service

// logged returns the form of a service for the log. An unchanged spec keeps its text byte by byte,
// including fields that this version does not know.
func (t *tables) logged(s *cluster.Service) (loggedService, error) {
	spec, err := t.textOf(s, s.Spec)
	if err != nil {
		return loggedService{}, err
	}
	previous, err := t.textOf(s, s.Previous)
	return loggedService{(*plainService)(s), spec, previous}, err
}

// textOf returns the JSON of one of a service's specs: the logged text of the stored version that is the same or has
// the same known fields, or else a new encoding.
func (t *tables) textOf(s *cluster.Service, target *swarm.ServiceSpec) (json.RawMessage, error) {
	if target == nil {
		return nil, nil
	}
	var versions []*spec
	for _, version := range [2]uint64{s.SpecVersion, s.PrevVersion} {
		if k, found := t.specs.bt.Get(specKey(s.ID, version)); found && k.text.known() {
			if k.Spec == target {
				return k.text.spec()
			}
			versions = append(versions, k)
		}
	}
	b, err := json.Marshal(target)
	for _, k := range versions { // a user may have written an earlier spec again
		if known, err := json.Marshal(k.Spec); err == nil && bytes.Equal(known, b) {
			return k.text.spec()
		}
	}
	return b, err
}

// settleService sets the version of a service's spec, parses its labels and counts references to specs.
func (x *tx) settleService(c *Change, old, n *cluster.Service) error {
	if n == nil {
		x.ref(old.ID, old.SpecVersion, specText{}, -1)
		x.ref(old.ID, old.PrevVersion, specText{}, -1)
		return nil
	}
	if n.Spec == nil {
		return errs.Invalidf("service %s has no spec", n.ID)
	}
	spec, previous := specText{n.Spec, logged{c.logged, inSpec}}, specText{n.Previous, logged{c.logged, inPrevious}}
	n.SpecVersion, n.PrevVersion = x.index, 0
	if old != nil {
		was, oldPrevious := x.specText(old.ID, old.SpecVersion), x.specText(old.ID, old.PrevVersion)
		// A spec that has not changed keeps its version and its logged text.
		if x.same(was, spec) {
			n.Spec, n.SpecVersion, spec = old.Spec, old.SpecVersion, was
		}
		switch {
		case n.Previous == nil:
		case n.SpecVersion != old.SpecVersion && x.same(was, previous):
			n.Previous, n.PrevVersion, previous = old.Spec, old.SpecVersion, was
		case old.PrevVersion != 0 && x.same(oldPrevious, previous):
			n.Previous, n.PrevVersion, previous = old.Previous, old.PrevVersion, oldPrevious
		}
		x.ref(old.ID, old.SpecVersion, specText{}, -1)
		x.ref(old.ID, old.PrevVersion, specText{}, -1)
		x.settleAllocation(old, n, was, spec)
	} else {
		x.settleAllocation(nil, n, specText{}, spec)
	}
	n.ParseLabels(old)
	x.ref(n.ID, n.SpecVersion, spec, 1)
	x.ref(n.ID, n.PrevVersion, previous, 1)
	return nil
}

// loadedService parses the labels of a service from a snapshot and counts its references to specs.
func (x *tx) loadedService(o *cluster.Service, text []byte) error {
	if o.Spec == nil {
		return errs.Invalidf("service %s has no spec", o.ID)
	}
	o.ParseLabels(nil)
	x.ref(o.ID, o.SpecVersion, specText{o.Spec, logged{text, inSpec}}, 1)
	x.ref(o.ID, o.PrevVersion, specText{o.Previous, logged{text, inPrevious}}, 1)
	return nil
}

// same compares the logged form of specs, so that all managers come to the same result, whatever
// fields they know. Nil and empty lists are equal.
func (x *tx) same(a, b specText) bool {
	if a.spec == b.spec || a.spec == nil || b.spec == nil {
		return a.spec == b.spec
	}
	textA, err1 := comparedForm(x.Format(), a).json()
	textB, err2 := comparedForm(x.Format(), b).json()
	return err1 == nil && err2 == nil && bytes.Equal(textA, textB)
}

// specText returns a version of a service's spec that is stored or new in this transaction.
func (x *tx) specText(service string, version uint64) specText {
	if d := x.refs[specRef{service, version}]; d != nil && d.spec != nil {
		return d.specText
	}
	if k, found := x.specs.bt.Get(specKey(service, version)); found {
		return specText{k.Spec, k.text}
	}
	return specText{}
}
