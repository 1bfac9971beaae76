package membership

import (
	"net"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/stacks"
)

// Stacks returns the calls about stacks. Its errors are those of Control.
func (n *Node) Stacks() (*stacks.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.stacks, nil
}

func (mgr *manager) stackLoop() *stacks.Loop {
	return &stacks.Loop{
		Store: mgr.store, Propose: mgr.raft.Propose, NewID: ident.New,
		ShowService: control.ShowService, ShowTasks: control.ShowTasks, CheckRestore: mgr.control.Services.CheckRestore,
		Counts: mgr.gateways.Counts, Problems: mgr.problems().List, Dial: new(net.Dialer).DialContext,
		Health: mgr.m.cfg.Health, Log: mgr.m.cfg.Log,
	}
}
