package revisions

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Data that must be cleaned or loaded first goes through a temporary isolated copy, so that nothing else can read it before.

type (
	// makeTemporary submits the stack that cluster.DataCopy.Via names.
	makeTemporary struct{}
	// loadDump begins a load, whose result arrives in facts.loads.
	loadDump struct {
		cluster.CopyLoad
		serviceID string
	}
)

func (makeTemporary) isOperation() {}
func (loadDump) isOperation()      {}

// loadResult is the state of a load that this leader has begun.
type loadResult struct {
	ended  bool
	err    error
	output string
}

// prepareCopy waits until the temporary stack of a copy has done its work, and stops it.
func prepareCopy(s *step) {
	c := s.r.Copy
	made := store.History(s.View, c.Via).Newest()

	s.r.Waits = "the data of " + c.From + " to be loaded in " + c.Via
	if c.Cleans {
		s.r.Waits = "the data of " + c.From + " to be cleaned in " + c.Via
	}

	switch {
	case made.Number == 0:
		s.do(makeTemporary{})
	case made.Phase.UnderWay():
	case !made.Phase.Serves():
		s.failWith(failureOfTemporary(s.Stack, c, made))
	default:
		running := false
		for _, service := range store.OwnServices(s.View, c.Via, nil) {
			running = service.Spec.Mode.Replicated != nil && s.hold(service, "its data is being copied") || running
		}
		if !running {
			s.r.Enter(cluster.Fetching, s.Now)
		}
	}
}

// failureOfTemporary returns the failure of a copy into a stack, whose temporary stack has not served.
func failureOfTemporary(to *cluster.Stack, c *cluster.DataCopy, made *cluster.Revision) cluster.Failure {
	f := *cmp.Or(made.Failure, &cluster.Failure{Code: cluster.FailedInterrupted, Detail: "the stack " + c.Via + " was changed"})

	reason := "it does not start"
	switch f.Code {
	case cluster.FailedRestore, cluster.FailedNoRoom:
		return cluster.Failure{Code: f.Code, Detail: f.Detail}
	case cluster.FailedMigration:
		f.Code, reason = cluster.FailedCleaning, "its cleaning has failed"
	}

	if to.Preview != nil { // it may show data that is not cleaned to those who can only push a branch
		f.Output = ""
	}

	outcome := "nothing was changed"
	if to.IsClosed() {
		outcome = "no data was copied; 'skep stack rm --purge " + to.Name + "' removes the stack with its values"
	}

	return cluster.Failure{
		Code: f.Code, Output: f.Output,
		Detail: fmt.Sprintf("the copy of %s was not used, because %s: %s\n%s", c.From, reason, f.Detail, outcome),
	}
}

// stageCopy begins the transfers of a copy.
func stageCopy(s *step) {
	p := s.plan()
	if p == nil {
		return
	}

	c := s.r.Copy
	request := volumes.CopyRequest{From: c.From, To: s.r.Stack, Time: c.Time, Nodes: c.Nodes}
	request.Specs = slices.Concat(s.state().Specs(), p.Stack.Specs())
	if s.r.Cause == cluster.ByRestart {
		request.Specs = s.state().Specs()
	}
	if c.Via != "" {
		request = volumes.CopyRequest{From: c.Via, To: request.To, Specs: request.Specs}
	}

	data, err := volumes.PlanCopy(s.View, request)
	var changes []store.Change
	if err == nil {
		c.Restores, c.Loads, changes, err = data.Stage(s.r.Order.Rights)
	}
	if err == nil && len(c.Loads) > 0 && s.Stack.Temporary == nil {
		err = errors.New("a dump has been made meanwhile")
	}
	if err != nil {
		s.failRestore(cluster.Restore{}, sanitize.WithoutRPC(err.Error()))
		return
	}

	c.Staged = true
	s.ledger.Write(changes...)
}

// loadDumps advances the loads of a temporary stack. A service does not count as started before its dump is loaded. It
// returns false if the revision has failed.
func loadDumps(s *step) bool {
	for i := range cmp.Or(s.r.Copy, &cluster.DataCopy{}).Loads {
		load := &s.r.Copy.Loads[i]
		status, written := s.services[load.Service]
		result, begun := s.loads[load.Backup]

		switch {
		case load.Done, !written:
			continue
		case !readiness.WantsTasks(s.service(load.Service).Spec): // the check leaves it out
			load.Done = true
			continue
		case !begun && load.Begun:
			s.failWith(cluster.Failure{Code: cluster.FailedInterrupted, Detail: "the leader was lost while it loaded a dump"})
			return false
		case !begun:
			s.do(loadDump{*load, s.service(load.Service).ID})
		case result.err != nil:
			s.failWith(cluster.Failure{
				Code: cluster.FailedRestore, Service: load.Service, Output: result.output,
				Detail: fmt.Sprintf("the dump %.12s was not loaded: %s", load.Backup, sanitize.WithoutRPC(result.err.Error())),
			})
			return false
		case result.ended:
			load.Done = true
		}

		s.services[load.Service] = serviceStatus{failure: status.failure, why: status.why}
	}

	return true
}

// isLoading reports whether a service of a revision runs, and has yet to get its dump.
func isLoading(r *cluster.Revision, services map[string]serviceStatus) bool {
	return r.Copy != nil && slices.ContainsFunc(r.Copy.Loads, func(load cluster.CopyLoad) bool { return !load.Done && services[load.Service].started })
}
