package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// showSource is the page that changes the git source of a stack.
func showSource(ctx context.Context, v *visit) (*view, error) {
	name := v.PathValue("name")
	all, err := read[[]gitStatus](ctx, v.source, pathFollows)
	if err != nil {
		return nil, err
	}
	f := form{Title: "Source and seal of " + name, Action: "stacks/" + url.PathEscape(name) + "/follow", Unfolded: v.FormValue("seal") != ""}
	spec := findGitStatus(all, name).spec()
	if f.addSourceInputs(spec); findGitStatus(all, name).Draft() {
		f.Button, f.About = "Read the repository", "For another name, discard the stack and begin again."
	}
	f.Advanced = append(f.Advanced, []input{
		{Name: "preview-branches", Label: "Branches with previews", Value: strings.Join(spec.Previews.Branches, " "), Example: "feature/*", Half: true},
		{Name: "preview-domain", Label: "Domain of the previews", Value: spec.Previews.Domain, Example: "preview.example.com", Half: true},
		{Name: "preview-login", Label: "Who may visit previews", Value: spec.Previews.Login, Example: "USER,group:NAME", Half: true},
	}...)
	f.addSealInputs(cmp.Or(v.seal(ctx, name), &cluster.Seal{}).SealLists)
	return formPage("stacks", "administer", f)(ctx, v)
}

// spec returns what the stack follows. It is zero if there is nothing.
func (g gitStatus) spec() cluster.FollowSpec {
	return cmp.Or(g.Follow, &skepapi.FollowStatus{}).FollowSpec
}

// addSourceInputs adds the fields for a repository.
func (f *form) addSourceInputs(spec cluster.FollowSpec) {
	f.Inputs = append(f.Inputs, []input{
		{Name: "url", Label: "Repository", Value: spec.URL, Required: true, Example: "https://git.example.com/team/shop.git",
			Hint: "With an SSH address, such as git@git.example.com:team/shop.git, you get a deploy key for a private repository."},
		{Name: "branch", Label: "Branch", Value: spec.Branch, Example: "the default branch", Half: true},
		{Name: "git-token", Label: "Access token", Kind: kindPassword, Half: true,
			Hint: "For private HTTPS repositories and commit statuses. If it is empty, a stored one stays."},
	}...)
	f.Advanced = append(f.Advanced, []input{
		{Name: "path", Label: "Folder or Compose file", Value: spec.Path, Example: "the top of the repository", Half: true},
		{Name: "forge", Label: "Commit statuses", Value: spec.Forge, Example: "github, gitlab, gitea or none", Half: true},
		{Name: "ca", Label: "Certificate of a private CA", Value: spec.CA, Kind: kindUpload, Half: true},
		{Name: "host-key", Label: "Fingerprint of the SSH server", Example: "SHA256:…", Hint: "Without it, you are asked to confirm it.", Half: true},
	}...)
}

// addSealInputs adds the fields for the lists of a seal.
func (f *form) addSealInputs(seal cluster.SealLists) {
	f.Advanced = append(f.Advanced, withShown([]input{
		{Name: "host-names", Label: "Host names that the file may use", Value: joinWords(seal.HostNames), Example: "*.example.com", Half: true},
		{Name: "ports", Label: "Ports that it may publish", Value: joinWords(seal.Ports), Half: true},
		{Name: "addresses", Label: "Private addresses that it may reach", Value: joinWords(seal.Addresses), Example: "10.0.5.0/24", Half: true},
		{Name: "registries", Label: "Registries at private addresses", Value: joinWords(seal.Registries), Example: "HOST:PORT", Half: true},
		{Name: "images", Label: "Images of the nodes that it may use", Value: joinWords(seal.Images), Example: "nginx postgres:15", Half: true},
	})...)
}

func joinWords[T any](list []T) string {
	return strings.TrimSuffix(strings.TrimPrefix(fmt.Sprint(list), "["), "]")
}

// editOfSeal reads the fields of a seal, and adds its changes to a preview.
func editOfSeal(v *visit, c *change) (req skepapi.SealRequest, err error) {
	var add, remove [5][]string
	for i, name := range []string{"host-names", "ports", "addresses", "registries", "images"} {
		from, to := wordsOf(v.text(prefixShown+name)), wordsOf(v.text(name))
		if len(from)+len(to) > maxSettingLines {
			return req, errs.Invalidf("the list of %s is too long", name)
		}
		e := compareLists(from, to, strings.TrimSpace)
		add[i], remove[i] = e.added, e.removed
		c.compare("allowed "+name, joinWords(from), joinWords(to))
	}
	if req.Add, err = stack.ParseSealLists(add[0], add[1], add[2], add[3], add[4]); err == nil {
		req.Remove, err = stack.ParseSealLists(remove[0], remove[1], remove[2], remove[3], remove[4])
	}
	return req, err
}

// editOfSource returns old with the fields of the form, and adds the changes to a preview.
func editOfSource(v *visit, old cluster.FollowSpec, c *change) skepapi.FollowRequest {
	req := skepapi.FollowRequest{FollowSpec: old, HostKey: v.text("host-key")}
	req.CA, req.Previews.Branches = v.text("ca"), wordsOf(v.text("preview-branches"))
	set := func(name string, to *string) {
		c.compare(name, *to, v.text(name))
		*to = v.text(name)
	}
	set("url", &req.URL)
	set("branch", &req.Branch)
	set("path", &req.Path)
	set("forge", &req.Forge)
	c.compare("preview-branches", joinWords(old.Previews.Branches), joinWords(req.Previews.Branches))
	if len(req.Previews.Branches) > 0 {
		set("preview-domain", &req.Previews.Domain)
		set("preview-login", &req.Previews.Login)
	} else {
		req.Previews = cluster.PreviewSpec{}
	}
	if req.URL != old.URL {
		req.ForgeURL = "" // it must not get the token of another server
	}
	if token := v.text("git-token"); token != "" {
		req.Token = &token
	}
	if len(old.Previews.Branches) > 0 && !slices.Equal(old.Previews.Branches, req.Previews.Branches) {
		c.warn("Previews whose branches no longer match are removed with their volumes.")
	}
	if req.HostKey != "" {
		c.warn("This trusts the SSH server with the key " + req.HostKey + ". Continue only if its operator publishes this fingerprint.")
		c.Button = "Trust and continue"
	}
	return req
}

// setup has the requests that make a stack follow git.
type setup struct {
	seal   *skepapi.SealRequest // nil for a stack whose pushers are admins
	values *valuesEdit
	follow skepapi.FollowRequest
	draft  bool // commits are only read
	isNew  bool // the stack has no services, seal or values
}

const pushersNote = "Each new commit of the branch is deployed without a question. Everyone who can push to it controls the stack and its secrets."

func followStack(ctx context.Context, v *visit) (*change, error) {
	name := cmp.Or(v.PathValue("name"), v.text("name"))
	return planSource(ctx, v, name, gitStatusOf(ctx, v.source, name).Draft())
}

// planSource returns the change that sets the git source of a stack. If draft is set, the repository is only read, and
// nothing is deployed until setUpStack.
func planSource(ctx context.Context, v *visit, name string, draft bool) (*change, error) {
	var all []gitStatus
	var seals []skepapi.SealStatus
	_, services, err := v.stacks(ctx)
	if err := cmp.Or(err, v.get(ctx, pathFollows, nil, &all), v.get(ctx, pathSeals, nil, &seals)); err != nil {
		return nil, err
	}
	old, sealed := findGitStatus(all, name), slices.ContainsFunc(seals, func(s skepapi.SealStatus) bool { return s.Stack == name })
	c := &change{
		Title: "Deploy " + name + " from git", Button: "Deploy", Said: name + " follows the repository", URL: stackURL(name) + "/releases",
		Notes: []string{pushersNote},
	}
	exists := len(services[name]) > 0 || old.Active()
	// The path has no name if the request comes from the form for a new stack.
	if taken := exists && v.PathValue("name") == "" && !old.Draft(); taken && draft {
		return nil, errs.Conflictf("there is a stack %s already: choose another name", name)
	} else if taken {
		warnOfTakenName(name, c)
	} else if draft {
		c = &change{Title: "Read the repository of " + name, Button: "Read", Said: "The repository is being read", URL: stackURL(name), direct: true}
	}
	s := setup{follow: editOfSource(v, old.spec(), c), draft: draft}
	if s.values, err = editOfValues(ctx, v, name); err != nil {
		return nil, err
	}
	s.values.describe(ctx, v.source, c)
	s.isNew = !exists && !sealed && s.values.old.IsZero()
	if !s.follow.PushersAreAdmins {
		req, err := editOfSeal(v, c)
		if err != nil {
			return nil, err
		}
		req.Add.HostNames = append(req.Add.HostNames, wordsOf(s.values.hostName())...)
		req.ForDraft = draft
		s.seal = new(req) // a copy, which does not get DryRun
		req.DryRun = true
		var trial skepapi.SealStatus
		if err := v.call(ctx, "POST", stackRoute(name, "seal"), nil, req, &trial); err != nil {
			return nil, err
		}
		c.Notes = append(c.Notes, sealNote(trial.Seal))
		if len(trial.Replacing) > 0 {
			c.warn("The seal replaces the tasks of " + joinNames(trial.Replacing) + ".")
		}
	}

	requests := s.values.requests(ctx, v.source, s.seal)
	if draft {
		requests.Draft = &s.follow
	} else {
		requests.Follow = &s.follow
	}
	c.dryRun = stackDryRun(name, requests)

	c.apply = func(ctx context.Context) ([]string, error) { return nil, s.run(ctx, v, name) }
	return c, nil
}

func sealNote(seal cluster.Seal) string {
	return "The stack is sealed: it cannot reach the hosts, private addresses or other stacks, and gets at most " +
		bytesText(seal.Memory) + " of memory on a node."
}

// run seals the stack, stores its values and sets its source. If that does not succeed, nothing is left of a new stack.
func (s setup) run(ctx context.Context, v *visit, name string) (err error) {
	undo := func(method, route string, body any) {
		if err != nil && s.isNew && !errdefs.IsUnavailable(err) { // without a leader, the outcome is not known
			err = errors.Join(err, v.call(ctx, method, stackRoute(name, route), nil, body, nil))
		}
	}
	if s.seal != nil {
		if err := v.call(ctx, "POST", stackRoute(name, "seal"), nil, s.seal, nil); err != nil {
			return err
		}
		defer undo("DELETE", "seal", nil)
	}
	if err := s.values.store(ctx, v.source); err != nil {
		return err
	} else if len(s.values.steps) > 0 {
		defer undo("POST", "values", s.values.removal())
	}
	var answer skepapi.FollowAnswer
	route := map[bool]string{false: "follow", true: "draft"}[s.draft]
	if err := v.call(ctx, "POST", stackRoute(name, route), nil, s.follow, &answer); err != nil || answer.UnknownHostKey == "" {
		return err
	}
	v.PostForm.Set("host-key", answer.UnknownHostKey)
	return errAskAgain
}
