// Package seal has the rules of sealed stacks that managers enforce. They are a function of the state alone, so they
// bind every client and every loop. Nodes enforce the rules about addresses and resources.
package seal

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Rule is the number of a rule in docs/operate/security.md.
type Rule int

// The rules that managers enforce.
const (
	Names       Rule = 2
	Objects     Rule = 3
	Privileges  Rule = 4
	Border      Rule = 5
	Entrances   Rule = 6 // host names and ports
	Clients     Rule = 7
	Images      Rule = 8
	Connections Rule = 9 // nodes enforce it, and managers check it only for a new seal
	Limits      Rule = 10
)

// Violation is an object that breaks a rule of a sealed stack. The object may be outside of the stack.
type Violation struct {
	Stack  string
	Rule   Rule
	Object string // its kind and name
	Reason string // completes a sentence that begins with Object

	// limit is set for an amount that is too large by excess. Reason then changes with the amount.
	limit  string
	excess float64
}

// key returns what identifies a violation for as long as it lasts.
func (x Violation) key() Violation {
	if x.limit != "" {
		x.Reason, x.excess = "", 0
	}
	return x
}

// String returns the violation on one line.
func (x Violation) String() string {
	return sanitize.Summary(sanitize.Text(x.Object+" "+x.Reason), 600) + fmt.Sprintf(" (rule %d)", x.Rule)
}

// Violations returns all that does not fit the sealed stacks of a swarm.
func Violations(v store.View) []Violation { return violations(v, v.Services()) }

// violations is like Violations, for a swarm with other services.
func violations(v store.View, services []*cluster.Service) []Violation {
	a := &audit{v: v, seals: InForce(v, ""), usage: map[string]*usage{}}
	if len(a.seals) == 0 {
		return nil
	}
	for stack := range a.seals {
		a.usage[stack] = &usage{}
	}
	a.services(services)
	a.networks()
	a.payloads()
	a.volumes()
	a.grants()
	a.overlaps()
	a.limits()
	return a.found
}

// audit is one pass over a swarm.
type audit struct {
	v     store.View
	seals cluster.Seals
	usage map[string]*usage // by stack
	found []Violation
}

// subject is an object under audit.
type subject struct {
	*audit
	object string // its kind and name
	stack  string // the sealed stack that it is in, or ""
}

// sealed reports whether the subject is in a sealed stack. Other subjects are audited too, since they must keep out of
// those stacks.
func (s subject) sealed() bool { return s.stack != "" }

// violates adds a violation of a rule of the subject's own stack.
func (s subject) violates(r Rule, format string, args ...any) {
	s.violatesSealOf(s.stack, r, format, args...)
}

// violatesSealOf adds a violation of a rule of any stack.
func (s subject) violatesSealOf(stack string, r Rule, format string, args ...any) {
	s.found = append(s.found, Violation{Stack: stack, Rule: r, Object: s.object, Reason: fmt.Sprintf(format, args...)})
}

// enter returns the subject for an object. It checks that its name and its label agree about its stack.
func (a *audit) enter(kind string, o swarm.Annotations) subject {
	s, label := subject{audit: a, object: kind + " " + o.Name}, o.Labels[cluster.LabelStack]
	if a.seals[label] != nil {
		s.stack = label
	}
	of, isRevision := cluster.StackOfRevision(o.Name)
	switch owner := a.seals.OwnerOf(o.Name); {
	case !s.sealed() && owner != "":
		s.violatesSealOf(owner, Names, "has a name of the stack, but not its label %s=%s", cluster.LabelStack, owner)
	case !s.sealed() && a.seals.OwnerOf(label) != "":
		s.violatesSealOf(a.seals.OwnerOf(label), Names, "is in the stack %s, whose objects have names of the sealed one", label)
	case s.sealed() && !strings.HasPrefix(o.Name, s.stack+"_") && !(kind == "config" && isRevision && of == s.stack):
		s.violates(Names, "needs a name that begins with %s_", s.stack)
	}
	return s
}

// checkReference checks a reference to an object, given the sealed stack that owns it, if any.
func (s subject) checkReference(owner, kind, name string) {
	switch {
	case owner == s.stack:
	case s.sealed() && kind == "network":
		s.violates(Border, "uses the network %s, which is outside of the stack. Instead, an admin opens each service that it needs there with "+
			"'skep stack seal %s --service NAME:PORT', and the Compose file does not name the network", name, s.stack)
	case s.sealed():
		s.violates(Border, "uses the %s %s, which is outside of the stack", kind, name)
	default:
		s.violatesSealOf(owner, Border, "is outside of the stack, and uses its %s %s. To be inside, it needs a name that begins with %s_ "+
			"and the label %s=%[3]s", kind, name, owner, cluster.LabelStack)
	}
}

// ServiceLabels returns the labels with which a spec is stored. The routes of a sealed stack are private, whoever writes them.
func ServiceLabels(all cluster.Seals, spec *swarm.ServiceSpec) map[string]string {
	stack := spec.Labels[cluster.LabelStack]
	if all[stack] == nil || !route.Relevant(spec.Labels) || spec.Labels[labels.Middlewares] != "" {
		return spec.Labels
	}
	with := maps.Clone(spec.Labels)
	with[labels.Middlewares] = labels.MiddlewaresPrivate + stack
	return with
}

// CheckSpec returns the error that a service would get for a spec.
func CheckSpec(v store.View, s *cluster.Service, spec *swarm.ServiceSpec) error {
	services := slices.DeleteFunc(slices.Clone(v.Services()), func(o *cluster.Service) bool { return o.ID == s.ID })
	return Refusal(Beyond(v, violations(v, append(services, &cluster.Service{Spec: spec}))))
}

// Beyond returns the violations that a swarm does not have yet, or has by less. It can have some without a write, as when a new node adds
// a task to a global service, and those must not block other writes.
func Beyond(v store.View, found []Violation) []Violation {
	if len(found) == 0 {
		return nil
	}
	known := map[Violation]float64{}
	for _, x := range Violations(v) {
		known[x.key()] = x.excess
	}
	return slices.DeleteFunc(found, func(x Violation) bool {
		excess, isKnown := known[x.key()]
		known[x.key()] = x.excess // a second one of the same is left out too
		return isKnown && x.excess <= excess
	})
}

// Refusal returns the error for a write that would cause violations, or nil if there are none.
func Refusal(found []Violation) error {
	switch len(found) {
	case 0:
		return nil
	case 1:
		return errs.Invalidf("the stack %s is sealed: %s", found[0].Stack, found[0])
	}
	return errs.Invalidf("the stack %s is sealed:%s", found[0].Stack, List(found))
}

// List returns violations as indented lines, each after a line break.
func List(found []Violation) (text string) {
	const maxLines = 100
	for _, x := range found[:min(len(found), maxLines)] {
		text += "\n  " + x.String()
	}
	if len(found) > maxLines {
		text += fmt.Sprintf("\n  and %d more", len(found)-maxLines)
	}
	return text
}
