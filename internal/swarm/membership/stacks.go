package membership

import (
	"bytes"
	"context"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/git/forge"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/stacks/gitdeploy"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
)

// stackParts are the parts of a manager that concern stacks.
type stackParts struct {
	api     *stacks.API
	git     *gitdeploy.API
	gitLoop *gitdeploy.Loop
}

func (mgr *manager) newStackParts() stackParts {
	loop := &gitdeploy.Loop{
		Store: mgr.store, Propose: mgr.raft.Propose, NewID: ident.New, List: git.List, SendStatus: forge.Send, RunJob: mgr.m.cfg.RunJob,
		Health: mgr.m.cfg.Health, Log: mgr.m.cfg.Log,
	}
	if mgr.m.cfg.ListBranches != nil {
		loop.List = mgr.m.cfg.ListBranches
	}
	api := stacks.New(mgr.control.Calls, stacks.Config{
		Control: mgr.control, Gateways: mgr.gateways, Permit: mgr.m.cfg.Permit, AskNode: mgr.askNode, ReadBackup: mgr.readBackup,
		CopyFiles: mgr.m.cfg.CopyFiles,
	})
	return stackParts{api, gitdeploy.New(mgr.control.Calls, loop), loop}
}

// readBackup returns the state in a backup of the swarm.
func (mgr *manager) readBackup(ctx context.Context, b *cluster.Backup) (store.View, error) {
	target := mgr.store.View().Target(b.Target)
	if target == nil {
		return store.View{}, errs.NotFoundf("the target %s has been removed", b.Target)
	}

	var dump bytes.Buffer
	if err := mgr.m.cfg.Restic.Open(target.Repository(b.Repository)).Dump(ctx, b.Snapshot, backup.StateFile, &dump); err != nil {
		return store.View{}, err
	}

	state, err := readState(&dump)
	if err != nil {
		return store.View{}, err
	}
	return state.View(), nil
}

// askNode returns the one answer of a node to a request.
func (mgr *manager) askNode(ctx context.Context, nodeID, kind string, req any) ([]byte, error) {
	frames, err := mgr.server.Open(ctx, nodeID, kind, req)
	if err != nil {
		return nil, err
	}
	defer frames.Close()

	return frames.Next()
}

// GitDeploys returns the calls of a node about stacks that follow git. Its errors are those of Node.Control.
func GitDeploys(n *Node) (*gitdeploy.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.stacks.git, nil
}

// Stacks returns the calls about stacks. Its errors are those of Control.
func (n *Node) Stacks() (*stacks.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.stacks.api, nil
}

func (mgr *manager) revisionLoop(backups *backup.Loop) *revisions.Loop {
	return &revisions.Loop{
		API: mgr.stacks.api.Revisions, Store: mgr.store, Propose: mgr.raft.Propose, Volumes: mgr.data,
		Tail: mgr.m.cfg.Tail, Problems: mgr.problems().List,
		LoadDump: backups.LoadCopy, Health: mgr.m.cfg.Health, Log: mgr.m.cfg.Log,
	}
}
