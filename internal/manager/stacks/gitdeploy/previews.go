package gitdeploy

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	defaultPreviews, maxPreviews = 3, 50
	defaultPreviewMemory         = 1 << 30
	idlePreview                  = 14 * 24 * time.Hour
	maxPatterns, maxSkipped      = 20, 20
)

// checkPreviews returns an error if a stack cannot have such previews, and fills in their defaults.
func checkPreviews(v store.View, s *cluster.Stack, p *cluster.PreviewSpec) error {
	if len(p.Branches) == 0 {
		if p.Domain+p.Login != "" || p.Limit != 0 || p.Memory != 0 || p.Data {
			return errs.Invalidf("name the branches of the previews, as in --previews 'feature/*'")
		}
		return nil
	}
	p.Limit, p.Memory = cmp.Or(p.Limit, defaultPreviews), cmp.Or(p.Memory, defaultPreviewMemory)
	p.Domain = strings.ToLower(strings.TrimPrefix(p.Domain, "*."))
	users := labels.Parse(map[string]string{labels.HTTPLogin: p.Login}).HTTPLogin
	invalid := func(pattern string) bool {
		_, err := path.Match(pattern, "")
		return err != nil || pattern == "" || len(pattern) > maxName
	}
	switch {
	case len(p.Branches) > maxPatterns || slices.ContainsFunc(p.Branches, invalid):
		return errs.Invalidf("previews take up to %d patterns of branches, such as 'feature/*'", maxPatterns)
	case p.Limit < 1 || p.Limit > maxPreviews:
		return errs.Invalidf("a stack can have 1 to %d previews", maxPreviews)
	case len(users) == 0 || !labels.ValidHost(p.Domain) || len(p.Domain) > 150:
		return errs.Invalidf("previews need a domain and a login, as in --preview-domain preview.example.com --preview-login USER,group:NAME")
	case v.Cluster().Remote.Port == 0:
		return errs.Conflictf("visitors of previews sign in on the managers: run 'skep access enable' first")
	}
	example := previewOf(v, s, *p, "x")
	for stack, other := range seal.InForce(v, "") {
		if other.HasHostName("*." + p.Domain) {
			return errs.Conflictf("the seal of %s has all names below %s: choose another domain for the previews", stack, p.Domain)
		}
	}
	for _, user := range users {
		if !strings.HasPrefix(user, labels.LoginGroup) && store.Grants.Named(v, user) == nil {
			return errs.NotFoundf("the login of the previews names %s, which is no user: create it with 'skep access create %[1]s --role none'", user)
		}
	}
	return example.Seal.Validate(example.Name)
}

// previewed reports whether a branch should have a preview.
func previewed(f *cluster.StackFollow, branch string) bool {
	flat := func(s string) string { return strings.ReplaceAll(s, "/", " ") } // so that * also matches slashes
	return branch != f.Branch && len(branch) <= maxName && utf8.ValidString(branch) &&
		slices.ContainsFunc(f.Previews.Branches, func(pattern string) bool {
			matches, _ := path.Match(flat(pattern), flat(branch))
			return matches
		})
}

// previewOf returns the record for a branch. Of production's seal it has only the images and registries, and so none of
// the private addresses at which production's databases may be.
func previewOf(v store.View, of *cluster.Stack, spec cluster.PreviewSpec, branch string) *cluster.Stack {
	name, limits := cluster.PreviewName(of.Name, branch), cmp.Or(of.Seal, seal.Default(v))
	host := name + "." + spec.Domain
	return &cluster.Stack{
		Name: name, Preview: &cluster.StackPreview{Of: of.Name, Branch: branch, HostName: host, Login: spec.Login},
		Seal: &cluster.Seal{
			SealLists: cluster.SealLists{HostNames: []string{host, "*." + host}, Registries: limits.Registries, Images: limits.Images},
			Memory:    spec.Memory, NanoCPUs: limits.NanoCPUs,
		},
	}
}

// planPreviews returns the changes that give each branch its preview, and notes in of.Follow why some have none.
// Existing previews come first, and a removed stack gets no others.
func (p poll) planPreviews(v store.View, of *cluster.Stack) (changes []store.Change) {
	f, has := of.Follow, map[string]bool{}
	var skipped []string
	overLimit := map[string]string{}

	room, displaced := f.Previews.Limit, p.displaced(v, of)
	for _, old := range store.Stacks.List(v) {
		if old.Preview == nil || old.Preview.Of != of.Name {
			continue
		}
		l, branch := revisions.NewLedger(p.now, v, old.Name), old.Preview.Branch
		s := l.Stack
		has[branch] = true
		if s.Removing = s.Removing || p.Commits[branch] == "" || !previewed(f, branch) || room == 0 || s.Name == displaced; !s.Removing {
			room, changes = room-1, append(changes, p.updatePreview(v, l, previewOf(v, of, f.Previews, branch))...)
		}
		changes = append(changes, l.Changes()...)
	}
	branches := slices.Sorted(maps.Keys(p.Commits))
	for _, branch := range append(slices.DeleteFunc(slices.Clone(branches), func(b string) bool { return !p.pushed(b) }), branches...) {
		if has[branch] || !previewed(f, branch) || len(skipped) == maxSkipped || of.IsRemoved() && f.Paused {
			continue
		}
		has[branch] = true
		s := previewOf(v, of, f.Previews, branch)
		planned := slices.ContainsFunc(changes, func(c store.Change) bool { return c.ID == s.Name })
		if room == 0 {
			overLimit[branch] = p.Commits[branch]
			skipped = append(skipped, fmt.Sprintf("%s: the limit of previews is %d (commit %.7s)", branch, f.Previews.Limit, p.Commits[branch]))
		} else if planned || store.Stacks.Get(v, s.Name) != nil || store.Occupied(v, s.Name) {
			skipped = append(skipped, fmt.Sprintf("%s: another stack has the name %s", branch, s.Name))
		} else if err := p.fits(store.Stacks.Create(s)); err != nil {
			skipped = append(skipped, fmt.Sprintf("%s: %.300v", branch, err))
		} else {
			l := revisions.NewLedger(p.now, v, s.Name)
			l.Stack = s
			p.queueHead(l, branch)
			room, changes = room-1, append(changes, l.Changes()...)
		}
	}

	f.Skipped, f.OverLimit = skipped, nil
	if len(overLimit) > 0 { // an empty map is stored as nil, and would look like a change
		f.OverLimit = overLimit
	}

	return changes
}

// newlyOverLimit returns the branches whose commits are over the limit after the poll, and were not before it.
func (p poll) newlyOverLimit(before, after *cluster.StackFollow) (branches []string) {
	for _, branch := range slices.Sorted(maps.Keys(after.OverLimit)) {
		// A full list may have left the branch out, so only a push then shows that its commit is new.
		known := before.OverLimit[branch] == after.OverLimit[branch] || len(before.Skipped) == maxSkipped && !p.pushed(branch)
		if !known {
			branches = append(branches, branch)
		}
	}
	return branches
}

// pushed reports whether a branch has changed since the last poll. It is false in a leader's first poll.
func (p poll) pushed(branch string) bool {
	return p.before != nil && p.before[branch] != p.Commits[branch]
}

// displaced returns the name of the preview to remove so that a pushed branch gets one within the limit, or "". That is the
// one with the oldest last commit among those that have never worked, or have had no commit for idlePreview.
func (p poll) displaced(v store.View, of *cluster.Stack) (name string) {
	if of.IsRemoved() {
		return ""
	}

	hasPreview, live, oldest := map[string]bool{}, 0, p.now
	for _, s := range store.Stacks.List(v) {
		if s.Preview == nil || s.Preview.Of != of.Name {
			continue
		}

		commits := store.History(v, s.Name).Commits()
		if hasPreview[s.Preview.Branch] = true; s.Removing || p.Commits[s.Preview.Branch] == "" || len(commits) == 0 {
			continue
		}
		live++

		// A commit that has not failed may yet serve, and an undo shows that an earlier one did.
		worked := slices.ContainsFunc(commits, func(r *cluster.Revision) bool { return r.Phase != cluster.Failed || r.RolledBackBy != 0 })
		if at := commits.Newest().Began(); at.Before(oldest) && !p.pushed(s.Preview.Branch) && (!worked || p.now.Sub(at) > idlePreview) {
			name, oldest = s.Name, at
		}
	}
	for branch := range p.Commits {
		if live >= of.Follow.Previews.Limit && p.pushed(branch) && !hasPreview[branch] && previewed(of.Follow, branch) {
			return name
		}
	}
	return ""
}

// updatePreview gives the ledger of a preview the settings of want and the commit of its branch. It returns the changes of
// services that get another login, which must not wait for a deploy that may fail.
func (p poll) updatePreview(v store.View, l *revisions.Ledger, want *cluster.Stack) (changes []store.Change) {
	s := l.Stack
	if p.Commits[s.Preview.Branch] != s.Head || *want.Preview != *s.Preview {
		p.queueHead(l, s.Preview.Branch)
	} else {
		p.retry(l)
	}
	// Its services have their former host names until they are deployed.
	both := *want.Seal
	both.HostNames = slices.Compact(slices.Sorted(slices.Values(slices.Concat(both.HostNames, s.Seal.HostNames))))
	for _, seal := range []*cluster.Seal{want.Seal, &both} {
		next := *s
		if next.Seal = seal; reflect.DeepEqual(seal, s.Seal) {
			break
		} else if p.fits(store.Stacks.Update(&next)) == nil {
			s.Seal = seal
			break
		}
	}
	for _, old := range v.Services() {
		if own := old.Spec.Labels; s.Preview.Login != want.Preview.Login && own[cluster.LabelStack] == s.Name && own[labels.HTTPLogin] != "" {
			next := *old
			next.Spec, next.Hook = new(*old.Spec), nil // an update that waits for its hook has the former login
			next.Spec.Labels = maps.Clone(own)
			next.Spec.Labels[labels.HTTPLogin] = want.Preview.Login
			changes = append(changes, store.Services.Update(&next))
		}
	}
	s.Preview = want.Preview
	return changes
}
