package health

import (
	"cmp"
	"log/slog"
	"slices"
	"time"
)

// Kind is the code of a kind of problem, as logs, metrics and the API show it. A released code never changes.
type Kind string

// Rule is the row of a kind in the table. In Title and Remedy, NAME stands for the node, service or other subject.
type Rule struct {
	Kind  Kind
	Scope Scope
	// Check is the check of `skep doctor` that shows the kind. If it is empty, none does.
	Check string
	// Severe means that something does not work now. Otherwise the kind is a warning.
	Severe bool
	// Private means that the texts may name objects of any stack, so that clients of one stack do not see them.
	Private bool
	// Public means that the texts name no object of a stack, so that such clients see them. Of a problem of a node or the
	// swarm that is neither, they see only the title.
	Public bool

	// Alert is the code in alerts. If it is empty, Kind is.
	Alert string
	// Silent says why the kind sends no alert. If it is empty, it does.
	Silent string
	// Delay is how long the problem must last before it is sent. It is at least MinDelay.
	Delay    Delay
	MinDelay time.Duration
	// Detection is how long a daemon that has just started needs to find the problem. It must be gone for at least that
	// long to count as resolved.
	Detection time.Duration
	// Causes are the kinds that can explain this one, the most likely first.
	Causes []Kind

	Title  string
	When   string // for the reference: what the title does not say
	Remedy string
	text   string // format of the warning; the first argument is About, the second is Detail
}

// Scope says what a condition is about, and who sets it.
type Scope int

// Any host sets conditions of the first three scopes, and managers set the others.
const (
	Local   Scope = iota // the host, which does not report it to the leader
	Host                 // the host
	Task                 // tasks on the host; About is the id of their service
	Node                 // About is the id of a node
	Service              // About is the name of a service
	Stack                // About is the name of a stack
	Swarm
)

// OfHost reports whether a host sets such conditions about itself.
func (s Scope) OfHost() bool { return s <= Task }

// Delay is a multiple of the swarm's delay for alerts.
type Delay int

// The delays.
const (
	Usual   Delay = iota
	Prompt        // a failure that has happened, and does not go away by waiting
	Patient       // what is often planned or passes by itself, such as a reboot
)

// DefaultDelay is the delay of a swarm that has not set one.
const DefaultDelay = 2 * time.Minute

// Of returns the delay in a swarm with the given usual one.
func (d Delay) Of(usual time.Duration) time.Duration {
	switch d {
	case Prompt:
		return usual / 8
	case Patient:
		return 5 * usual
	}
	return usual
}

// Rules returns the table.
func Rules() []Rule {
	return slices.Concat(siteRules, serviceRules, swarmRules, hostRules, networkRules)
}

// Rule returns the kind's row. A kind of a newer version has the zero Rule.
func (k Kind) Rule() Rule {
	for _, rules := range [][]Rule{siteRules, serviceRules, swarmRules, hostRules, networkRules} {
		for i := range rules {
			if rules[i].Kind == k {
				return rules[i]
			}
		}
	}
	return Rule{}
}

// Level returns the kind's level in logs and metrics.
func (k Kind) Level() slog.Level {
	if k.Rule().Severe {
		return slog.LevelError
	}
	return slog.LevelWarn
}

// Alert returns the kind's code in alerts.
func (k Kind) Alert() string { return cmp.Or(k.Rule().Alert, string(k)) }
