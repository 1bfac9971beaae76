// Package forge sets the status of commits on GitHub, GitLab, Gitea and Forgejo.
package forge

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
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
	Branch        string // If Branch is empty, GitLab picks one that has the commit.
	State         State
	Link          string // to the site; it may be empty
}

// State says what has become of a commit.
type State string

// The states.
const (
	Deploying  State = "deploying"
	Served     State = "served"
	Failed     State = "failed"
	Blocked    State = "blocked"
	Cancelled  State = "cancelled"
	Superseded State = "superseded"
	// OverLimit means that its branch has no preview, because its stack has as many as it may.
	OverLimit State = "over limit"
)

// StateOf returns the state of a revision's commit, or "" if its job has not begun.
func StateOf(r *cluster.Revision) State {
	switch {
	case r.Phase == cluster.Queued:
		return ""
	case r.FailedWith(cluster.FailedCancelled):
		return Cancelled
	case r.Phase.Serves() && r.SiteDown: // it stays, but its command exits with an error too
		return Failed
	case r.Phase.Serves():
		return Served
	case r.Phase.Ended(), r.Phase == cluster.Blocked:
		return State(r.Phase)
	}

	return Deploying
}

var states = map[State]struct{ github, gitlab, description string }{
	Deploying: {"pending", "running", "Deploying to %s"},
	Served:    {"success", "success", "Deployed to %s"},
	Failed:    {"failure", "failed", "Failed. See: skep stack history --log %s"},
	Blocked:   {"failure", "failed", "Blocked until its risks are accepted. See: skep stack history %s"},
	Cancelled: {"error", "canceled", "The deploy to %s was cancelled"},
	// GitHub has no neutral state: "error" is red, and "pending" would never end.
	Superseded: {"success", "canceled", "Skipped: a newer deploy to %s has superseded this one"},
	OverLimit:  {"pending", "skipped", "Waiting: the limit of previews leaves no room for %s"},
}

// Send sets a status.
func Send(ctx context.Context, f *cluster.StackFollow, s Status) error {
	remote, err := git.NewRemote(f.Access())
	if err != nil {
		return err
	}
	kind, state := Kind(f), states[s.State]
	repo := repository{remote, apiOf(kind, f.ForgeURL, remote.URL)}
	body := map[string]any{"state": state.github, "context": s.name(), "description": fmt.Sprintf(state.description, s.Stack)}
	if kind == GitLab {
		if body["state"] = state.gitlab; s.Branch != "" {
			body["ref"] = s.Branch
		}
		if id := repo.runningPipeline(ctx, s); id != 0 && state.gitlab == "running" {
			return nil // GitLab refuses to repeat that state
		} else if id != 0 {
			body["pipeline_id"] = id
		}
	}
	if s.Link != "" {
		body["target_url"] = s.Link
	}
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	_, err = repo.call(ctx, http.MethodPost, "/statuses/"+s.Commit, text)
	return err
}

// name returns the name under which the forge lists the status among those of a commit.
func (s Status) name() string { return "skep/" + s.Stack }

// repository is a repository in the API of its forge.
type repository struct {
	remote git.Remote
	url    string
}

// runningPipeline returns the GitLab pipeline in which the status is running, or 0 if none is known. GitLab would add the
// outcome to the newest pipeline, and leave the status in an earlier one running.
func (r repository) runningPipeline(ctx context.Context, s Status) int64 {
	query := url.Values{"name": {s.name()}, "ref": {s.Branch}, "per_page": {"100"}}
	answer, err := r.call(ctx, http.MethodGet, "/repository/commits/"+s.Commit+"/statuses?"+query.Encode(), nil)
	var jobs []struct {
		Status   string
		Pipeline int64 `json:"pipeline_id"`
	}
	if err != nil || json.Unmarshal(answer, &jobs) != nil {
		return 0
	}
	var newest int64
	for _, job := range jobs {
		if job.Status == "running" {
			newest = max(newest, job.Pipeline)
		}
	}
	return newest
}

func (r repository) call(ctx context.Context, method, route string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, r.url+route, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + r.remote.Access.Token}, "Content-Type": {"application/json"}, "User-Agent": {"skep"}}
	resp, err := r.remote.HTTPClient().Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return nil, fmt.Errorf("%s answers %.60s: check that the token may set commit statuses", req.URL.Host, resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, 1<<20))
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
