package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const pathFollows = "/skep/follows"

// gitStatus is a stack's git source with its runs. It is zero for a stack that never had one.
type gitStatus struct{ skepapi.GitStatus }

// gitStatusOf returns the status of a stack. It is zero if the managers do not answer.
func gitStatusOf(ctx context.Context, s *source, name string) gitStatus {
	all, _ := read[[]gitStatus](ctx, s, pathFollows)
	return findGitStatus(all, name)
}

func findGitStatus(all []gitStatus, name string) gitStatus {
	if at := slices.IndexFunc(all, func(g gitStatus) bool { return g.Stack == name }); at >= 0 {
		return all[at]
	}
	return gitStatus{}
}

// previewsOf returns the previews of a stack.
func previewsOf(all []gitStatus, name string) []gitStatus {
	return slices.DeleteFunc(slices.Clone(all), func(g gitStatus) bool { return g.Preview == nil || g.Preview.Of != name })
}

// Active reports whether commits are deployed to the stack.
func (g gitStatus) Active() bool { return g.Follow != nil || g.Preview != nil }

// Draft reports whether the stack waits for its first deploy to be set up.
func (g gitStatus) Draft() bool { return g.Follow != nil && g.Follow.Draft }

// runOf returns the oldest run of a commit that knows the commit's subject, or a zero run if there is none.
func (g gitStatus) runOf(commit string) cluster.GitRun {
	if at := slices.IndexFunc(g.Runs, func(r cluster.GitRun) bool { return r.Commit == commit && r.Subject != "" }); at >= 0 {
		return g.Runs[at]
	}
	return cluster.GitRun{}
}

// Newest returns the newest run, or nil.
func (g gitStatus) Newest() *cluster.GitRun {
	if len(g.Runs) == 0 {
		return nil
	}
	return &g.Runs[len(g.Runs)-1]
}

// markOf returns the condition of a deploy or a run.
func markOf(o cluster.Outcome) string {
	switch {
	case o == cluster.OutcomeFailed:
		return string(overview.Bad)
	case o == cluster.OutcomeServed:
		return string(overview.Good)
	case o.Pending(), o == cluster.OutcomeQueued:
		return string(overview.Busy)
	}
	return string(overview.Off)
}

// warnOfNextCommit adds a warning to a change by hand if the stack follows git, and reports whether it does.
func warnOfNextCommit(ctx context.Context, s *source, name string, c *change) bool {
	active := gitStatusOf(ctx, s, name).Active()
	if active {
		c.warn("The stack " + name + " follows git, so the next commit undoes this. To keep it, change the repository or the application's variables.")
	}
	return active
}

func runLogRoute(name, run string) string {
	return stackRoute(name, "runs/"+url.PathEscape(run)+"/log")
}

// showRun is the page with the log of a run.
func showRun(ctx context.Context, v *visit) (*view, error) {
	name, id := v.PathValue("name"), v.PathValue("run")
	log, err := read[cluster.RunLog](ctx, v.source, runLogRoute(name, id))
	if err != nil {
		return nil, err
	}
	data := map[string]any{"Stack": name, "Log": strings.Join(plainLines(string(log.Text)), "\n"), "Dropped": int64(log.Dropped)}
	for _, r := range gitStatusOf(ctx, v.source, name).Runs {
		if r.ID == id {
			data["Run"] = r
		}
	}
	return &view{Title: "A run of " + name, Section: "stacks", Template: "git-log", Data: data, Search: everything}, nil
}

func pollStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Check the repository of " + name, Button: "Check now", Said: "The repository is being checked",
		Notes: []string{"If there is a new commit, it is deployed."}, apply: v.request("POST", stackRoute(name, "poll"), nil),
		direct: gitStatusOf(ctx, v.source, name).Draft(),
	}, nil
}

// deployWantedCommit deploys GitStatus.Wanted again with the present values, which keeps a rollback. A failure is returned
// as a note, since the values have been saved by then.
func deployWantedCommit(ctx context.Context, s *source, name string) (notes []string) {
	err := s.call(ctx, "POST", stackRoute(name, "commit"), nil, skepapi.CommitRequest{}, nil)
	if err != nil {
		return []string{"But nothing is deployed: " + message(err)}
	}
	return nil
}

func allowPort(_ context.Context, v *visit) (*change, error) {
	name, port := v.PathValue("name"), v.text("port")
	lists, err := stack.ParseSealLists(nil, []string{port}, nil, nil, nil) // the other lists stay empty
	return &change{
		Title: "Let " + name + " publish the port " + port, Button: "Allow and deploy", Said: name + " is being deployed", URL: stackURL(name) + "/releases",
		Notes:   []string{"The newest commit is then deployed."},
		Warning: openPortWarning(port), Commands: equivalentCommand("stack", "seal", name, "--port", port),
		apply: func(ctx context.Context) ([]string, error) {
			if err := v.call(ctx, "POST", stackRoute(name, "seal"), nil, skepapi.SealRequest{Add: lists}, nil); err != nil {
				return nil, err
			}
			return v.request("POST", stackRoute(name, "redeploy"), nil)(ctx)
		},
	}, err
}

func openPortWarning(port string) string {
	return "Everyone who reaches your servers can connect to the port " + port + ", without HTTPS."
}

func redeployStack(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Deploy " + name + " again", Button: "Deploy again", Said: name + " is being deployed",
		Notes: []string{"The newest commit is deployed with the stack's current values. That undoes changes by hand and rollbacks, and runs its migrations."},
		apply: v.request("POST", stackRoute(name, "redeploy"), nil),
	}, nil
}

// acceptRisks returns the change that deploys a commit which is held because of its risks. If there is none, the change
// ends the problem health.DeployRisk of an earlier deploy instead.
func acceptRisks(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	c := &change{
		Title: "Deploy the held commit of " + name, Button: "Accept and deploy", Danger: true, Said: name + " is being deployed",
		Commands: equivalentCommand("stack", "accept", name), apply: v.request("POST", stackRoute(name, "accept"), nil),
	}
	risks := cmp.Or(gitStatusOf(ctx, v.source, name).Newest(), &cluster.GitRun{}).Held
	if len(risks) == 0 { // no commit is held
		c.Title, c.Button, c.Said = "Accept that "+name+" has left data behind", "Accept", "The problem has ended"
	}
	for _, r := range risks {
		c.warn("Risk: " + r.Text + ".")
	}
	return c, nil
}

func cancelRun(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Cancel the run of " + name, Button: "Cancel the run", Said: "The run was cancelled",
		Notes:    []string{"If it has changed the stack, that is rolled back. A running migration ends first."},
		Commands: equivalentCommand("stack", "cancel", name), apply: v.request("POST", stackRoute(name, "cancel"), nil),
	}, nil
}

func pauseStack(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Pause the deploys of " + name, Button: "Pause", Said: name + " deploys no new commits",
		Notes:    []string{"Its services keep running, and its previews are still updated."},
		Commands: equivalentCommand("stack", "pause", name), apply: v.request("POST", stackRoute(name, "pause"), nil),
	}, nil
}

func resumeStack(_ context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Resume the deploys of " + name, Button: "Resume", Said: name + " follows its branch again",
		Notes:    []string{"If the branch has a new commit, it is deployed."},
		Commands: equivalentCommand("stack", "resume", name), apply: v.request("DELETE", stackRoute(name, "pause"), nil),
	}, nil
}

func unfollowStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	c := &change{
		Title: "Unfollow the repository of " + name, Button: "Unfollow", Danger: true, Said: name + " no longer follows git", URL: Path + "stacks",
		Notes:    []string{"Its services keep running, and its values and its seal stay. Its deploy key and its webhook stop working."},
		Commands: equivalentCommand("stack", "unfollow", name), apply: v.request("DELETE", stackRoute(name, "follow"), nil),
	}
	all, err := read[[]gitStatus](ctx, v.source, pathFollows)
	warnOfPreviews(previewsOf(all, name), c)
	return c, err
}

// warnOfPreviews adds a warning to a change that removes previews.
func warnOfPreviews(previews []gitStatus, c *change) {
	var names []string
	for _, p := range previews {
		names = append(names, p.Stack)
	}
	if len(names) > 0 {
		c.warn("These previews are removed with their volumes: " + joinNames(names) + ".")
	}
}
