package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// GitDeploys has the stacks that follow git. *gitdeploy.API implements it.
type GitDeploys interface {
	List(context.Context, cluster.StackCall[struct{}]) ([]skepapi.GitStatus, error)
	Follow(context.Context, cluster.StackCall[skepapi.FollowRequest]) (skepapi.FollowAnswer, error)
	Draft(context.Context, cluster.StackCall[skepapi.FollowRequest]) (skepapi.FollowAnswer, error)
	Unfollow(context.Context, cluster.StackCall[bool]) (struct{}, error)
	Poll(context.Context, cluster.StackCall[struct{}]) (struct{}, error)
	Redeploy(context.Context, cluster.StackCall[skepapi.RedeployRequest]) (struct{}, error)
	DeployCommit(context.Context, cluster.StackCall[skepapi.CommitRequest]) (struct{}, error)
	Pause(context.Context, cluster.StackCall[bool]) (struct{}, error)
	Log(context.Context, cluster.StackCall[string]) (cluster.RunLog, error)
}

func gitDeployRoutes(control func() (GitDeploys, error)) []route {
	paused := func(r *http.Request) (bool, error) { return r.Method == http.MethodPost, nil }
	keys := func(r *http.Request) (bool, error) { return r.URL.Query().Get("keys") == "1", nil }
	run := func(r *http.Request) (string, error) { return r.PathValue("run"), nil }
	return []route{
		{"GET /skep/follows", reads, listing, 0, stackCall(control, GitDeploys.List, noBody)},
		{"POST /skep/stacks/{name}/follow", writes, slow, spec, stackCall(control, GitDeploys.Follow, jsonBody)},
		{"DELETE /skep/stacks/{name}/follow", writes, slow, 0, stackCall(control, GitDeploys.Unfollow, keys)},
		{"POST /skep/stacks/{name}/draft", writes, slow, spec, stackCall(control, GitDeploys.Draft, jsonBody)},
		{"POST /skep/stacks/{name}/poll", writes, slow, 0, stackCall(control, GitDeploys.Poll, noBody)},
		{"POST /skep/stacks/{name}/redeploy", writes, slow, 0, stackCall(control, GitDeploys.Redeploy, rebuildParam)},
		{"POST /skep/stacks/{name}/commit", writes, slow, tiny, stackCall(control, GitDeploys.DeployCommit, jsonBody)},
		{"POST /skep/stacks/{name}/pause", writes, slow, 0, stackCall(control, GitDeploys.Pause, paused)},
		{"DELETE /skep/stacks/{name}/pause", writes, slow, 0, stackCall(control, GitDeploys.Pause, paused)},
		{"GET /skep/stacks/{name}/runs/{run}/log", reads, slow, 0, stackCall(control, GitDeploys.Log, run)},
	}
}

func rebuildParam(r *http.Request) (skepapi.RedeployRequest, error) {
	return skepapi.RedeployRequest{Rebuild: boolParam(r.URL.Query(), "build")}, nil
}
