package sealed

import (
	"errors"
	"fmt"
	"sync"
	"syscall"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/cgroup"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Hold creates the cgroup of a sealed stack with its limits, and returns its path for use as a cgroup parent. The cgroup
// stays until release is called, and after that for as long as it has containers.
func (s *Stacks) Hold(stack string) (parent string, release func(), err error) {
	s.cgroups.Lock()
	defer s.cgroups.Unlock()
	seal := s.Seals()[stack]
	if seal == nil {
		return "", nil, errs.Conflictf("this node has no seal of the stack %s", stack)
	}
	s.noCgroups = false
	if err := s.limit(stack, seal); err != nil {
		return "", nil, fmt.Errorf("limits of the sealed stack %s: %w", stack, err)
	}
	s.holds[stack]++
	return cgroup.SealedPath(s.cfg.CgroupParent, stack), sync.OnceFunc(func() {
		s.cgroups.Lock()
		defer s.cgroups.Unlock()
		if s.holds[stack]--; s.holds[stack] == 0 {
			delete(s.holds, stack)
		}
	}), nil
}

func (s *Stacks) limit(stack string, seal *cluster.Seal) error {
	g := cgroup.New(s.cfg.Host, cgroup.SealedPath(s.cfg.CgroupParent, stack))
	err := g.Limit(cgroup.Limits{Memory: seal.Memory, NanoCPUs: seal.NanoCPUs, Processes: cluster.SealedProcesses})
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("its tasks use more memory than the seal allows now: %w", err)
	}
	return err
}

// updateCgroups removes the cgroups that are not in use, and sets the limits of the others. Those of a stack that was
// unsealed stay as they are until its tasks are replaced.
func (s *Stacks) updateCgroups() {
	s.cgroups.Lock()
	defer s.cgroups.Unlock()
	if s.noCgroups { // the search would be a twentieth of an idle daemon's work
		return
	}

	parent := cgroup.New(s.cfg.Host, s.cfg.CgroupParent)
	for _, stack := range parent.SealedStacks() {
		if path := cgroup.SealedPath(s.cfg.CgroupParent, stack); s.holds[stack] == 0 {
			cgroup.New(s.cfg.Host, path+"/"+cgroup.Builds).Remove()
			cgroup.New(s.cfg.Host, path).RemoveIfEmpty()
		}
	}

	remaining := parent.SealedStacks()
	s.noCgroups = len(remaining) == 0

	failures := map[string]string{}
	for _, stack := range remaining {
		if seal := s.Seals()[stack]; seal != nil {
			if err := s.limit(stack, seal); err != nil {
				failures[stack] = err.Error()
			}
		}
	}
	s.cfg.Health.Replace(health.SealLimits, failures)
}
