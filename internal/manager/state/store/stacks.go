package store

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
)

// Stacks is the row of the table of nouns for the records of stacks, whose ids are their names. They have no events.
var Stacks = &Noun[cluster.Stack]{
	Kind: KindStack, Name: "stack", Taken: "stack %s already exists",
	Head:      func(o *cluster.Stack) Head { return Head{ID: o.Name, Meta: &o.Meta} },
	Summarize: func(_ *cluster.Stack, t *Summary) { t.Gone = true },
}

// Revisions has the revisions of stacks.
var Revisions = &Noun[cluster.Revision]{
	Kind: KindRevision, Name: "revision", Taken: "revision %s already exists",
	Head:      func(o *cluster.Revision) Head { return Head{ID: cluster.RevisionID(o.Stack, o.Number), Meta: &o.Meta} },
	Summarize: func(_ *cluster.Revision, t *Summary) { t.Gone = true },
}

// History returns the revisions of a stack.
func History(v View, stack string) (h cluster.History) {
	s := Stacks.Get(v, stack)
	if s == nil {
		return nil
	}

	for n := s.Oldest; n <= s.Revision; n++ {
		if r := Revisions.Get(v, cluster.RevisionID(stack, n)); r != nil {
			h = append(h, r)
		}
	}

	return h
}

// RunLogs has the output of the builds of Revisions, whose records are written far more often.
var RunLogs = &Noun[cluster.RunLog]{
	Kind: KindRunLog, Name: "log", Taken: "log %s already exists",
	Head:      func(o *cluster.RunLog) Head { return Head{ID: o.ID, Meta: &o.Meta} },
	Summarize: func(_ *cluster.RunLog, t *Summary) { t.Gone = true },
}

// Seals returns the seals of the swarm, or nil if there is none.
func (v View) Seals() (all cluster.Seals) {
	for _, s := range Stacks.List(v) {
		if s.Seal != nil {
			if all == nil {
				all = cluster.Seals{}
			}
			all[s.Name] = s.Seal
		}
	}
	return all
}

// SealedStackOf returns the record of the sealed stack that a service is in, or nil. The job of a hook or of a one-off
// command is in the stack of its service.
func (v View) SealedStackOf(s *cluster.Service) *cluster.Stack {
	if s != nil && s.HookOf != nil {
		s = v.Service(s.HookOf.Service)
	}
	if s == nil {
		return nil
	}
	if record := Stacks.Get(v, s.Spec.Labels[cluster.LabelStack]); record != nil && record.Seal != nil {
		return record
	}
	return nil
}

// Stacks returns the stacks that may own a volume by its name: those with a seal, a grant, an object, a volume or a backup.
// Volumes outlive their stack, so it includes each stack that the name of a volume's removed service could belong to.
func (v View) Stacks() []string {
	stacks := map[string]bool{}
	add := func(labels map[string]string) { stacks[labels[cluster.LabelStack]] = true }
	for stack := range v.Seals() {
		stacks[stack] = true
	}
	for _, g := range Grants.List(v) {
		for _, stack := range g.Stacks {
			stacks[stack] = stacks[stack] || g.Role.Includes(cluster.RoleOperate)
		}
	}
	for _, s := range v.Services() {
		add(s.Spec.Labels)
	}
	for _, n := range v.Networks() {
		add(n.Spec.Labels)
	}
	for _, s := range Secrets.List(v) {
		add(s.Spec.Labels)
	}
	for _, c := range Configs.List(v) {
		add(c.Spec.Labels)
	}
	for _, b := range Backups.List(v) {
		add(b.Labels)
	}
	for _, o := range LocalVolumes.List(v) {
		for _, c := range o.Copies {
			add(c.Labels)
		}
		for i, c := range o.Service {
			if c == '_' && v.ServiceByName(o.Service) == nil {
				stacks[o.Service[:i]] = true
			}
		}
	}
	maps.DeleteFunc(stacks, func(stack string, owns bool) bool { return stack == "" || !owns })
	return slices.Sorted(maps.Keys(stacks))
}

// Occupied reports whether a service, a network or a volume has the label of a stack, or a volume has its prefix.
func Occupied(v View, stack string) bool {
	return HasServicesOrNetworks(v, stack) ||
		slices.ContainsFunc(LocalVolumes.List(v), func(o *cluster.LocalVolume) bool {
			return slices.ContainsFunc(o.Copies, func(c cluster.VolumeCopy) bool {
				return c.Labels[cluster.LabelStack] == stack || strings.HasPrefix(o.Name, stack+"_")
			})
		})
}

// Previews returns the previews of the swarm.
func Previews(v View) cluster.Previews {
	p := cluster.Previews{Of: map[string]string{}}
	for _, s := range Stacks.List(v) {
		if s.Preview != nil {
			p.Of[s.Name] = s.Preview.Of
		}
	}
	return p
}
