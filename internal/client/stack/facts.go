package stack

import (
	"cmp"
	"context"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/bundle"
	"github.com/skep-dev/skep/internal/client/stack/compose/translate"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// swarmFacts is what a deploy reads of the swarm before it translates a project and builds its images.
type swarmFacts struct {
	translate.Facts
	stack     string
	state     *revision.State
	shipped   *bundle.Deployed
	clusterID string
	self      string // id of the manager that the client talks to

	freshUntil time.Time // until then, a plan may use state; it is zero after a plan or a build
	images     []string  // built images that are known to be available
}

// freshTime is how long the state in swarmFacts counts as current. The scan of a large folder may take longer.
const freshTime = 3 * time.Second

// currentState returns the state for a plan. Only the first plan can do without reading it again.
func (f *swarmFacts) currentState(ctx context.Context, api client.APIClient) (*revision.State, error) {
	if time.Now().Before(f.freshUntil) {
		f.freshUntil = time.Time{}
		return f.state, nil
	}

	have, _, err := readState(ctx, api, f.stack, noRevisions)
	return have, err
}

// factsOf begins to read the facts of a stack, and returns a function that waits for them. They arrive while the stack's
// values and files are read.
func factsOf(ctx context.Context, api client.APIClient, stack string) func() (*swarmFacts, error) {
	var facts *swarmFacts
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		facts, err = readFacts(ctx, api, stack)
	}()
	return func() (*swarmFacts, error) {
		<-done
		return facts, err
	}
}

// running returns what a stack runs, from a result of factsOf, which may be nil. It is zero after an error, which the deploy
// reports once it has read the files. As in builtFrom, what a limited client has written counts only in a sealed stack.
func running(wait func() (*swarmFacts, error)) compose.Running {
	if wait == nil {
		return compose.Running{}
	}

	facts, err := wait()
	if err != nil {
		return compose.Running{}
	}

	live := facts.state.Live()
	if live.Author != "" && facts.Seal == nil {
		live.Stack = new(*live.Stack)
		live.Stack.Recipe = nil
	}

	return compose.Running{Stack: live.Stack, Services: facts.Services}
}

func readFacts(ctx context.Context, api client.APIClient, stack string) (*swarmFacts, error) {
	f := &swarmFacts{stack: stack}
	var history skepapi.History
	var nodes client.NodeListResult
	var inspected client.SwarmInspectResult
	err := rawapi.Concurrently(func() error {
		info, err := api.Info(ctx, client.InfoOptions{})
		if f.self = info.Info.Swarm.NodeID; err == nil {
			f.clusterID, err = clusterID(ctx, api, info.Info.Swarm)
		}
		return err
	}, func() (err error) {
		f.state, history, err = readState(ctx, api, stack, noRevisions)
		f.freshUntil = time.Now().Add(freshTime)
		return notSkep(err)
	}, func() (err error) {
		if f.Seal, err = readSeal(ctx, api, stack); err != nil {
			return notSkep(err)
		}
		if nodes, err = api.NodeList(ctx, client.NodeListOptions{}); err == nil {
			inspected, err = api.SwarmInspect(ctx, client.SwarmInspectOptions{})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	f.Services, f.Nodes, f.Limited = f.state.Services, nodes.Items, inspected.Swarm.JoinTokens.Worker == "" // only admins see tokens
	f.Limited = f.Limited || f.Seal != nil
	f.shipped = bundle.NewDeployed(api, stack, f.state.Services)
	f.KeepData = labels.Parse(inspected.Swarm.Spec.Labels).KeepData

	for _, c := range f.state.Contents {
		if c.ID != f.state.LiveID {
			f.Deployed = slices.Concat(c.Stack.Services, f.Deployed)
		}
	}
	f.Deployed = slices.Concat(cmp.Or(f.state.Live().Stack, &compose.Stack{}).Services, f.Deployed)
	f.Failed = history.LivePhase == cluster.Failed
	return f, nil
}

// notSkep explains the error of a daemon that lacks skep's routes.
func notSkep(err error) error {
	if errdefs.IsNotImplemented(err) {
		return errs.NotImplementedf("this daemon is not skep 1.4 or later: upgrade it. For Docker's, use 'docker stack deploy', " +
			"or move its swarm to skep with 'skep migrate'")
	}
	return err
}

// readPaths sets f.Volumes to the volumes of the nodes, and f.NodesWith and f.Unasked for the paths that the stack
// mounts now or wants to mount.
func (f *swarmFacts) readPaths(ctx context.Context, api client.APIClient, want *compose.Stack) error {
	if !translate.NeedsVolumes(want) {
		return nil
	}
	var paths []string
	for _, p := range want.Paths {
		if source := filepath.ToSlash(p.Source); path.IsAbs(source) && !f.Limited { // a path with a drive is on no node
			paths = append(paths, source)
		}
	}
	for _, s := range f.Services {
		for _, m := range cluster.MountsOf(&s.Spec) {
			if m.Type == mount.TypeBind && path.IsAbs(m.Source) && !f.Limited {
				paths = append(paths, path.Clean(m.Source))
			}
		}
	}
	slices.Sort(paths)

	nodesWith, err := bundle.NodesWith(ctx, api, slices.Compact(paths))
	f.Volumes, f.NodesWith, f.Unasked = f.state.Volumes, nodesWith, nodesWith[""] // that key has the nodes that did not answer
	return err
}
