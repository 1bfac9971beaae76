// Package forge sets the status of commits on GitHub, GitLab, Gitea and Forgejo.
package forge

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
)

// The values of cluster.FollowSpec.Forge.
const GitHub, GitLab, Gitea, None = "github", "gitlab", "gitea", "none"

// Kind returns the forge that gets the statuses of a followed repository, or "" if none does.
func Kind(f *cluster.StackFollow) string {
	if f.Token == "" || f.Forge == None {
		return ""
	}
	u, _ := git.ParseURL(f.URL) // checked when it was stored
	first, _, _ := strings.Cut(u.Host, ".")
	return cmp.Or(f.Forge, map[string]string{GitHub: GitHub, GitLab: GitLab, Gitea: Gitea, "forgejo": Gitea, "codeberg": Gitea}[first])
}

// Status is the outcome of a commit in a stack. It has no reason, since a repository may be public.
type Status struct {
	Stack, Commit string
	Outcome       cluster.Outcome
	Link          string // to the site; it may be empty
}

var states = map[cluster.Outcome]struct{ github, gitlab, description string }{
	cluster.OutcomeDeploying:  {"pending", "running", "Deploying to %s"},
	cluster.OutcomeServed:     {"success", "success", "Deployed to %s"},
	cluster.OutcomeFailed:     {"failure", "failed", "Failed. See: skep stack history --log %s"},
	cluster.OutcomeSuperseded: {"error", "canceled", "The deploy to %s was superseded"},
}

// Send sets a status.
func Send(ctx context.Context, f *cluster.StackFollow, s Status) error {
	remote, err := git.NewRemote(f.Access())
	if err != nil {
		return err
	}
	kind, state := Kind(f), states[s.Outcome]
	body := map[string]string{"state": state.github, "context": "skep/" + s.Stack, "description": fmt.Sprintf(state.description, s.Stack)}
	if kind == GitLab {
		body["state"] = state.gitlab
	}
	if s.Link != "" {
		body["target_url"] = s.Link
	}
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, apiOf(kind, f.ForgeURL, remote.URL)+"/statuses/"+s.Commit, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + f.Token}, "Content-Type": {"application/json"}, "User-Agent": {"skep"}}
	resp, err := remote.HTTPClient().Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s answers %.60s: check that the token may set commit statuses", req.URL.Host, resp.Status)
	}
	return nil
}

// apiOf returns the URL of a repository in the API of its forge. If base is empty, the forge is at the repository's host.
func apiOf(kind, base string, u git.URL) string {
	if base = strings.TrimSuffix(base, "/"); base == "" && u.IsHTTP() {
		base = u.Origin()
	} else if base == "" {
		base = git.URL{Scheme: "https", Host: u.Host, Port: "443"}.Origin()
	}
	name := strings.TrimSuffix(path.Join("/", u.Path), ".git")
	if below, found := strings.CutPrefix(u.Origin()+name, base+"/"); found { // a forge may be served below a path
		name = "/" + below
	}
	switch {
	case kind == GitLab:
		return base + "/api/v4/projects/" + url.PathEscape(name[1:])
	case kind == Gitea:
		return base + "/api/v1/repos" + name
	case base == "https://github.com":
		return "https://api.github.com/repos" + name
	}
	return base + "/api/v3/repos" + name // GitHub Enterprise Server
}
