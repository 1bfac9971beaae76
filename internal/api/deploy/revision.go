package deploy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Revision is a version of a stack that was deployed. It is stored as a config, so that all clients
// of the swarm see it.
type Revision struct {
	Number int
	Note   string // describes its changes
	Stack  *compose.Stack
	File   string `json:",omitempty"` // the Compose file; it refers to no others
	// Texts are the files from which File was made. It is empty if File is as it was written.
	Texts  []compose.Text `json:",omitempty"`
	Commit string         `json:",omitempty"` // of the source that was built
	// Back means that it has returned to an older version, whose jobs and hooks must not run.
	Back bool `json:",omitempty"`
	// Served has the beginnings of the commits that have served before it, the newest last. The leader sets it.
	Served []string `json:",omitempty"`
	// Unset has the variables that were blank because they were not set, and Notes the checksums of Stack.Translations.
	Unset, Notes []string `json:",omitempty"`

	ID   string    `json:"-"`
	Made time.Time `json:"-"`
	// Author is the name of the limited client that has written it, or "" for a client with all rights.
	Author string `json:"-"`

	// Deploy is its last deploy. It is zero before a client has read the stack's record.
	Deploy cluster.Deploy `json:"-"`

	Limit  string            `json:"-"` // of a new revision; see Plan.LimitTo
	Labels map[string]string `json:"-"` // of its config
}

// ParseRevision parses the revision in a config. It returns an error if the config has none.
func ParseRevision(c swarm.Config) (r Revision, err error) {
	if err = json.Unmarshal(c.Spec.Data, &r); err != nil {
		return r, err
	}
	if n := labels.Parse(c.Spec.Labels).StackRevision; n == 0 || n != r.Number || !wellFormed(r.Stack, c.Spec.Labels[compose.LabelStack]) {
		return r, fmt.Errorf("the config %s is no revision", c.Spec.Name)
	}
	r.ID, r.Made, r.Author, r.Note = c.ID, c.CreatedAt, authorOf(c.Spec.Labels), sanitize.Text(r.Note)
	r.Commit, r.Labels = sanitize.Text(r.Commit), c.Spec.Labels
	return r, nil
}

// Summary describes the changes of a revision, and says if it is not known to have served.
func (r Revision) Summary() string {
	if outcome := cmp.Or(r.Deploy.Outcome, r.Outcome()); outcome != cluster.OutcomeServed {
		return strings.TrimSpace("(" + string(outcome) + ") " + r.Note)
	}
	return r.Note
}

// Result returns the managers' reason for the outcome of a revision on one line, or "".
func (r Revision) Result() string { return strings.ReplaceAll(r.Deploy.Reason, "\n", "; ") }

// Outcome returns whether a revision has served, has failed or is unfinished, as its config records it.
// Deploy.Outcome tells more about the last attempt.
func (r Revision) Outcome() cluster.Outcome { return cluster.RevisionOutcome(r.Labels) }

const maxRevision = 1000<<10 - 1 // the maximum size of a config

// RevisionSpec returns the config that stores a revision. If the revision is too large, it is stored without Texts,
// and if need be also without File. If it is still too large, RevisionSpec returns an error.
func RevisionSpec(r *Revision) (swarm.ConfigSpec, error) {
	data, err := json.Marshal(r)
	short := *r
	if len(data) > maxRevision { // being able to roll back matters more than keeping the Compose files
		short.Texts = nil
		data, err = json.Marshal(&short)
	}
	if len(data) > maxRevision {
		short.File = ""
		data, err = json.Marshal(&short)
	}
	if err == nil && len(data) > maxRevision {
		err = errors.New("the stack is too large to be kept as a revision: there will be no way back to it by rollback")
	}
	configLabels := map[string]string{}
	maps.Copy(configLabels, r.Labels)
	configLabels[compose.LabelStack], configLabels[LabelRevision] = r.Stack.Name, strconv.Itoa(r.Number)
	if r.Limit != "" {
		configLabels[labels.AuthorRevision] = r.Limit
	}
	return swarm.ConfigSpec{Annotations: swarm.Annotations{Name: cluster.RevisionName(r.Stack.Name, r.Number), Labels: configLabels}, Data: data}, err
}

// MaxRevisions is the number of revisions that are kept for a stack.
const MaxRevisions = 10

// revisions adds a revision if the stack has changed, removes the oldest ones and returns those
// that stay. The revision is created before services change, so that users can also roll back from
// one that does not start.
func (p *Plan) revisions(have *State, firstServiceStep int) (history []*compose.Stack) {
	old, next := have.Revisions, 1
	if n := len(old); n > 0 {
		next = old[n-1].Number + 1
	}
	r := &Revision{Number: next, Note: p.note(), Stack: p.Stack, Back: p.skipsJobs(), Labels: sharedLabels(have.Newest(), p.Stack)}
	if p.Revision = r; !have.deployed(p.Stack) {
		p.Steps = slices.Insert(p.Steps, firstServiceStep, Step{Verb: Create, Kind: KindRevision, Name: cluster.RevisionName(p.Stack.Name, next), Revision: r})
		history, p.RevisionName = append(history, p.Stack), cluster.RevisionName(p.Stack.Name, next)
	} else {
		p.RevisionName = cluster.RevisionName(p.Stack.Name, next-1)
	}
	excess, lastGood := len(old)+len(history)-MaxRevisions, -1
	for i, r := range old {
		if r.Outcome() == cluster.OutcomeServed {
			lastGood = i
		}
	}
	for i, r := range old {
		if excess <= 0 || i == lastGood { // it outlasts any number of failures
			history = append(history, r.Stack)
			continue
		}
		excess--
		p.Add(Step{Verb: Remove, Kind: KindRevision, Name: cluster.RevisionName(p.Stack.Name, r.Number), ID: r.ID, Why: "the oldest"})
	}
	return history
}

// KeepSource adds the Compose files and the git commit to the revision.
func (p *Plan) KeepSource(file string, texts []compose.Text, commit string) {
	if len(texts) == 1 && texts[0].Content == file {
		texts = nil
	}
	p.Revision.File, p.Revision.Texts, p.Revision.Commit = file, texts, commit
}

// EqualStacks reports whether two stacks are equal in all that a revision stores of them.
func EqualStacks(a, b *compose.Stack) bool {
	x, errA := json.Marshal(a)
	y, errB := json.Marshal(b)
	return errA == nil && errB == nil && bytes.Equal(x, y)
}

const maxNoted = 4 // fields of a service that a note lists

// note describes the changes in one line.
func (p *Plan) note() string {
	if p.BackTo != 0 {
		return "back to " + strconv.Itoa(p.BackTo)
	}

	var words []string
	for _, s := range p.Steps {
		name := strings.TrimPrefix(s.Name, p.Stack.Name+"_")
		switch {
		case s.Kind != KindService || s.Verb == Keep:
		case s.Verb == Update:
			var f []string
			for _, c := range s.Changes {
				f = append(f, c.Field)
			}
			if omitted := len(f) - maxNoted; omitted > 1 {
				f = append(f[:maxNoted], fmt.Sprintf("%d more", omitted))
			}
			words = append(words, name+": "+cmp.Or(strings.Join(f, ", "), s.Why))
		case s.Verb == Create:
			words = append(words, name+" is new")
		case s.Verb == Remove:
			words = append(words, name+" removed")
		}
	}
	return strings.Join(words, "; ")
}
