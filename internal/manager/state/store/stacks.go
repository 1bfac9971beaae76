package store

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// Stacks is the row of the table of nouns for the records of stacks, whose ids are their names. They have no events.
var Stacks = &Noun[cluster.Stack]{
	Kind: KindStack, Name: "stack", Taken: "stack %s already exists",
	Head:      func(o *cluster.Stack) Head { return Head{ID: o.Name, Meta: &o.Meta} },
	Summarize: func(_ *cluster.Stack, t *Summary) { t.Gone = true },
}

// Stacks returns the stacks that may own a volume by its name: those with a grant, an object, a volume or a backup.
// Volumes outlive their stack, so it includes each stack that the name of a volume's removed service could belong to.
func (v View) Stacks() []string {
	stacks := map[string]bool{}
	add := func(labels map[string]string) { stacks[labels[cluster.LabelStack]] = true }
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
