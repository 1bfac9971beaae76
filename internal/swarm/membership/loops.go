package membership

import (
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/alerts/timeline"
	"github.com/skep-dev/skep/internal/manager/carotation"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/gateways/entry"
	"github.com/skep-dev/skep/internal/manager/gateways/localca"
	"github.com/skep-dev/skep/internal/manager/networks/allocate"
	"github.com/skep-dev/skep/internal/manager/networks/ipfailover"
	"github.com/skep-dev/skep/internal/manager/networks/lease"
	"github.com/skep-dev/skep/internal/manager/nodes/reboot"
	"github.com/skep-dev/skep/internal/manager/services/autoscale"
	"github.com/skep-dev/skep/internal/manager/services/cron"
	"github.com/skep-dev/skep/internal/manager/services/follow"
	"github.com/skep-dev/skep/internal/manager/services/gc"
	"github.com/skep-dev/skep/internal/manager/services/hooks"
	"github.com/skep-dev/skep/internal/manager/services/replicas"
	"github.com/skep-dev/skep/internal/manager/services/rollout"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/stacks/copies"
	"github.com/skep-dev/skep/internal/manager/state/leader"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/manager/volumes/clustervolumes"
	"github.com/skep-dev/skep/internal/pki"
)

// loops returns the control loops of the leader.
func (mgr *manager) loops() []leader.Loop {
	st, propose, log := mgr.store, mgr.raft.Propose, mgr.m.cfg.Log
	backups := &backup.Loop{
		Store: st, Propose: propose, NewID: ident.New, Nodes: mgr.server.Connect,
		Restic: mgr.m.cfg.Restic, WriteState: mgr.writeState, ReadState: readState, Log: log,
	}

	loops := []leader.Loop{
		mgr.server.Lead,
		(&allocate.Loop{Store: st, Propose: propose, Log: log}).Run,
		(&lease.Loop{Store: st, Propose: propose, Plugins: mgr.m.cfg.Plugins, Log: log}).Run,
		(&replicas.Loop{Store: st, Propose: propose, NewID: ident.New, Log: log}).Run,
		(&rollout.Loop{Store: st, Propose: propose, NewID: ident.New, CheckRollback: mgr.control.Services.Rules.CheckRollback, Log: log}).Run,
		(&gateways.Admission{Gateways: mgr.gateways, Store: st, Propose: propose, Log: log}).Run,
		(&schedule.Loop{Store: st, Propose: propose, NewID: ident.New, Log: log}).Run,
		(&autoscale.Loop{Store: st, Propose: propose, Load: mgr.load, Log: log}).Run,
		(&cron.Loop{Store: st, Propose: propose, Log: log}).Run,
		(&follow.Loop{Store: st, Propose: propose, Registry: mgr.m.cfg.Registry, Sealed: mgr.m.cfg.SealedRegistry, Log: log}).Run,
		(&hooks.Loop{Store: st, Propose: propose, NewID: ident.New, Tail: mgr.m.cfg.Tail,
			CheckRollback: mgr.control.Services.Rules.CheckRollback, Log: log}).Run,
		(&gc.Loop{Store: st, Propose: propose, Log: log}).Run,
		(&ipfailover.Loop{Store: st, Propose: propose, Answers: mgr.m.probe, Gateways: mgr.gateways.Working, Log: log}).Run,
		(&entry.Loop{Store: st, Propose: propose, VerifyLeader: mgr.raft.VerifyLeader, Gateways: mgr.gateways, Tail: mgr.m.cfg.Tail, Log: log}).Run,
		(&clustervolumes.Loop{Store: st, Propose: propose, Plugins: mgr.m.cfg.Volumes, Log: log}).Run,
		mgr.moves.Run,
		mgr.standbys.Run,
		mgr.images.Run,
		(&stacks.Loop{Store: st, Propose: propose, Log: log}).Run,
		mgr.revisionLoop(backups).Run,
		(&copies.Loop{API: mgr.stacks.api.Copies, Store: st, Propose: propose, Health: mgr.m.cfg.Health, Log: log}).Run,
		mgr.stacks.gitLoop.Run,
		backups.Run,
		(&reboot.Loop{Store: st, Propose: propose, NodeID: mgr.m.id.Peer().NodeID, Problems: mgr.problems().List, Log: log}).Run,
		(&notify.Loop{Store: st, Propose: propose, NewID: ident.New, Problems: mgr.problems(), Log: log}).Run,
		(&timeline.Loop{Store: st, Propose: propose, NewID: ident.New, Problems: mgr.problems(), Log: log}).Run,
		(&notify.Deliverer{Store: st, Propose: propose, Sender: mgr.sender, Log: log}).Run,
		(&carotation.Loop{Store: st, Propose: propose, Issuer: pki.PublicKey, Token: newToken, GossipKey: mgr.server.GossipKey, Log: log}).Run,
		(&localca.Loop{Store: st, Propose: propose, Log: log}).Run,
		(&roles{store: st, raft: mgr.raft, log: log}).Run,
		mgr.stepDownIfOffline,
	}
	if mgr.founding {
		loops = append(loops, mgr.writeFirstEntry)
	}
	return loops
}
