package gitdeploy

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/git/forge"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	maxName  = 255 // of a branch, a path or a pattern
	scanTime = 10 * time.Second
)

// Follow sets or replaces the git source of a stack, which need not exist.
func (a *API) Follow(ctx context.Context, c cluster.StackCall[skepapi.FollowRequest]) (skepapi.FollowAnswer, error) {
	return calls.Ask(ctx, a.calls, "git.follow", c, a.follow)
}

func (a *API) follow(ctx context.Context, c cluster.StackCall[skepapi.FollowRequest]) (skepapi.FollowAnswer, error) {
	return a.storeSource(ctx, c, func(v store.View, s *cluster.Stack, r skepapi.FollowRequest) error {
		endDraft(s)
		return setSource(v, s, r)
	})
}

// storeSource lets set change the record of a stack, and writes it once the server's host key is known. Otherwise it
// writes nothing, and answers with the key's fingerprint for the user to confirm.
func (a *API) storeSource(ctx context.Context, c cluster.StackCall[skepapi.FollowRequest],
	set func(store.View, *cluster.Stack, skepapi.FollowRequest) error,
) (answer skepapi.FollowAnswer, err error) {
	v, fingerprint := a.calls.Store.View(), c.Body.HostKey
	trial, err := stacks.RecordOf(v, c.Stack)
	if err != nil {
		return answer, err
	} else if err := set(v, trial, c.Body); err != nil {
		return answer, err
	}
	u, _ := git.ParseURL(c.Body.URL) // setSource has checked it
	hostKey := trial.Follow.HostKey
	if u.Scheme == "ssh" && (hostKey == nil || fingerprint != "" && fingerprint != git.Fingerprint(hostKey)) {
		scanCtx, cancel := context.WithTimeout(ctx, scanTime)
		defer cancel()
		if hostKey, err = git.ScanHostKey(scanCtx, u, fingerprint); err != nil || fingerprint == "" {
			return skepapi.FollowAnswer{UnknownHostKey: git.Fingerprint(hostKey), Server: u.Server()}, err
		}
	}
	err = stacks.Edit(ctx, a.calls, c.Stack, func(v store.View, s *cluster.Stack) error {
		err := set(v, s, c.Body)
		if err == nil {
			s.Follow.HostKey = hostKey
			answer.GitStatus = statusOf(v, s, nil)
		}
		return err
	})
	return answer, err
}

// setSource gives a stack a git source, with new keys if it has none.
func setSource(v store.View, s *cluster.Stack, r skepapi.FollowRequest) error {
	u, err := git.ParseURL(r.URL)
	if err = cmp.Or(err, checkStack(v, s, r), checkRequest(u, r), checkPreviews(v, s, &r.Previews)); err != nil {
		return err
	}
	f := *cmp.Or(s.Follow, &cluster.StackFollow{})
	if f.DeployKey == nil {
		f.DeployKey, f.WebhookToken = make([]byte, ed25519.SeedSize), rand.Text()
		rand.Read(f.DeployKey)
	}
	old, _ := git.ParseURL(f.URL) // zero for a new source
	if old.Server() != u.Server() {
		f.HostKey = nil
	}
	if r.Token != nil || old.Host != u.Host {
		f.Token = *cmp.Or(r.Token, new(""))
	}
	if old.Host != u.Host && r.ForgeURL == f.ForgeURL { // the former forge must not get the new one's token
		r.ForgeURL = ""
	}
	r.Branch = strings.TrimPrefix(r.Branch, "refs/heads/")
	if s.IsRemoved() { // its removal has paused it
		f.Paused, s.Head = false, ""
	}
	failed := store.History(v, s.Name).Trouble().Build != nil
	if failed && !f.Paused || f.Branch != r.Branch || f.Path != r.Path {
		s.Head = "" // the next poll deploys its commit, even if that is not new
	}
	f.FollowSpec, f.Changed, f.PollResult = r.FollowSpec, time.Now().UTC(), cluster.PollResult{}
	switch kind := forge.Kind(&f); {
	case kind == "" && f.Token != "" && f.Forge == "" && !u.IsHTTP():
		return errs.Invalidf("with this URL the token only sets commit statuses: name the server's kind with --forge github, gitea or gitlab")
	case kind == "" && f.Forge != "" && f.Forge != forge.None:
		return errs.Invalidf("commit statuses need a token: add --token-file, or --forge none")
	}
	s.Follow = &f
	for _, key := range []*string{&s.AgeKey, &s.PreviewAgeKey} {
		//lint:ignore SA1019 the age of Debian reads no hybrid recipient
		identity, err := age.GenerateX25519Identity()
		if err != nil {
			return err
		}
		*key = cmp.Or(*key, identity.String())
	}
	return nil
}

func checkStack(v store.View, s *cluster.Stack, r skepapi.FollowRequest) error {
	switch {
	case suspended(v):
		return errSuspended
	case s.Preview != nil:
		return errs.Conflictf("the stack %s is a preview of %s", s.Name, s.Preview.Of)
	case !s.Expires.IsZero():
		return errs.Conflictf("the stack %s expires: deploy it with --expires never first", s.Name)
	case s.Seal != nil && r.PushersAreAdmins:
		return errs.Conflictf("the stack %s is sealed, which binds admins too: leave out --pushers-are-admins, or unfollow and unseal it first", s.Name)
	case s.Seal == nil && !r.PushersAreAdmins:
		return errs.Conflictf("the stack %s is not sealed, so everyone who can push would be root on all nodes: "+
			"run 'skep stack seal %[1]s' first, or accept that with --pushers-are-admins", s.Name)
	}
	return nil
}

func checkRequest(u git.URL, r skepapi.FollowRequest) error {
	token := *cmp.Or(r.Token, new(""))
	switch base, err := url.Parse(r.ForgeURL); {
	case max(len(r.Branch), len(r.Path), len(r.ForgeURL)) > maxName:
		return errs.Invalidf("a branch, a path and the URL of a forge may each have %d bytes", maxName)
	case slices.ContainsFunc(strings.Split(r.Path, ","), func(p string) bool { return !filepath.IsLocal(path.Clean(p)) }):
		return errs.Invalidf("invalid path %q: write one inside the repository, such as deploy/compose.yaml", r.Path)
	case !slices.Contains([]string{"", forge.GitHub, forge.GitLab, forge.Gitea, forge.None}, r.Forge):
		return errs.Invalidf("unknown forge %.32q: write github, gitlab, gitea (also for Forgejo) or none", r.Forge)
	case r.ForgeURL != "" && (err != nil || base.Scheme != "https" && base.Scheme != "http" || base.Host == "" || base.User != nil):
		return errs.Invalidf("invalid URL of the forge: write that of its start page, such as https://git.example.com")
	case r.CA != "" && (!x509.NewCertPool().AppendCertsFromPEM([]byte(r.CA)) || strings.Contains(r.CA, "PRIVATE KEY")):
		return errs.Invalidf("the CA must be a PEM certificate, without a key")
	case len(token) > 4096 || strings.ContainsAny(token, "\x00\r\n"):
		return errs.Invalidf("the token must be one line")
	case r.HostKey != "" && (u.Scheme != "ssh" || !strings.HasPrefix(r.HostKey, "SHA256:")):
		return errs.Invalidf("a host key is the fingerprint of an SSH server, and begins with 'SHA256:'")
	}
	return nil
}

// Unfollow removes the git source of a stack, and with it the previews. If the call's body is true, the age keys go too.
func (a *API) Unfollow(ctx context.Context, c cluster.StackCall[bool]) (none, error) {
	return calls.Ask(ctx, a.calls, "git.unfollow", c, a.unfollow)
}

func (a *API) unfollow(ctx context.Context, c cluster.StackCall[bool]) (none, error) {
	return none{}, stacks.Edit(ctx, a.calls, c.Stack, func(_ store.View, s *cluster.Stack) error {
		if s.Preview != nil {
			return errs.Conflictf("the stack %s is a preview of %s, and goes with its branch", s.Name, s.Preview.Of)
		} else if s.Follow == nil && (!c.Body || s.AgeKey == "") {
			return errs.NotFoundf("the stack %s follows no repository", s.Name)
		}
		if s.Follow, s.Head = nil, ""; c.Body {
			s.AgeKey, s.PreviewAgeKey = "", ""
		}
		return nil
	})
}
