package hosts

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/internal/version"
)

// A stage is a kind of node in an upgrade. Stages are upgraded in this order.
type stage int

const (
	allManagers stage = iota // if one of them is too old, since the new release does not lead beside it
	idleManager              // a manager that has the release or is not ready, so that the quorum can only gain
	oldWorkers               // they get no tasks from a leader of the new release
	follower
	leader
	worker
)

// planWaves returns the order of an upgrade. The nodes of a wave are upgraded at the same time. Only nodes that are too
// old to work beside the new release make a wave larger than one node.
func planWaves(members []*member) (waves [][]*member) {
	hasOldManager := slices.ContainsFunc(members, isOldManager)
	byStage := map[stage][]*member{}
	for _, m := range members {
		s := m.stage(hasOldManager)
		byStage[s] = append(byStage[s], m)
	}

	for s := allManagers; s <= worker; s++ {
		size := 1
		if s == allManagers || s == oldWorkers {
			size = len(members)
		}
		waves = slices.AppendSeq(waves, slices.Chunk(byStage[s], size))
	}

	return waves
}

func (m *member) stage(hasOldManager bool) stage {
	switch {
	case !m.manager && isTooOld(m):
		return oldWorkers
	case !m.manager:
		return worker
	case hasOldManager:
		return allManagers
	case m.install == nil || checkReady(m.node) != nil:
		return idleManager
	case isLeader(m):
		return leader
	}

	return follower
}

// isTooOld reports whether a node runs a release before version.Oldest. If its daemon does not answer, the version that it
// last reported counts.
func isTooOld(m *member) bool {
	return version.TooOld(cmp.Or(m.build.Version, m.node.Description.Engine.EngineVersion))
}

func isOldManager(m *member) bool { return m.manager && isTooOld(m) }

func isLeader(m *member) bool { return m.node.ManagerStatus != nil && m.node.ManagerStatus.Leader }

// chooseBackupHost returns the manager through which the swarm is backed up before an upgrade. It returns nil if there
// is nothing to install, or if an upgrade from a release that is too old has begun: such a swarm cannot make a backup.
func chooseBackupHost(members []*member) *host {
	lacksRelease := func(m *member) bool { return m.install != nil }
	hasRelease := func(m *member) bool { return m.install == nil }
	halfUpgraded := slices.ContainsFunc(members, isTooOld) && slices.ContainsFunc(members, hasRelease)
	if halfUpgraded || !slices.ContainsFunc(members, lacksRelease) {
		return nil
	}

	i := slices.IndexFunc(members, isLeader)
	if i < 0 { // the backup then says what is wrong
		i = slices.IndexFunc(members, func(m *member) bool { return m.manager })
	}

	return members[i].host
}
