package dashboard

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const pathFollows = "/skep/follows"

// gitStatus is a stack's git source with the revisions of its commits. It is zero for a stack that never had one.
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

// subjectOf returns the subject line of a commit, or "" if it is not known.
func (g gitStatus) subjectOf(commit string) string {
	return g.Runs.Find(func(r *cluster.Revision) bool { return r.Commit.ID == commit && r.Commit.Subject != "" }).Commit.Subject
}

// warnOfNextCommit adds a warning to a change by hand if the stack follows git, and reports whether it does.
func warnOfNextCommit(ctx context.Context, s *source, name string, c *change) bool {
	active := gitStatusOf(ctx, s, name).Active()
	if active {
		c.warn("The stack " + name + " follows git, so the next commit undoes this. To keep it, change the repository or the stack's variables.")
	}
	return active
}

func runLogRoute(name, run string) string {
	return stackRoute(name, "runs/"+url.PathEscape(run)+"/log")
}

// showRun is the page with the log of the job that has built a commit.
func showRun(ctx context.Context, v *visit) (*view, error) {
	name, id := v.PathValue("name"), v.PathValue("run")
	log, err := read[cluster.RunLog](ctx, v.source, runLogRoute(name, id))
	if err != nil {
		return nil, err
	}
	data := map[string]any{"Stack": name, "Log": strings.Join(plainLines(string(log.Text)), "\n"), "Dropped": int64(log.Dropped)}

	history, _ := historyOf(ctx, v.source, name) // the log is of use without its heading
	if r := history.Revisions.Find(func(r *cluster.Revision) bool { return r.Build != nil && r.Build.ID == id }); r.Number != 0 {
		data["Release"] = newRelease(history.Revisions, r)
	}

	return &view{Title: "A build of " + name, Section: "stacks", Template: "git-log", Data: data, Search: everything}, nil
}

func pollStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	return &change{
		Title: "Check the repository of " + name, Button: "Check now", Said: "The repository is being checked",
		Notes: []string{"If there is a new commit, it is deployed."}, apply: v.request("POST", stackRoute(name, "poll"), nil),
		direct: gitStatusOf(ctx, v.source, name).Draft(),
	}, nil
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
