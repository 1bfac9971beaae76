package revisions

import (
	"bytes"
	"cmp"
	"maps"
	"time"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// lostNodeWait is how long a migration waits for a node of its stack that has gone down.
const lostNodeWait = 10 * time.Minute

// maxLosses is how often a job may be lost with its host, which it may be bringing down.
const maxLosses = 3

// operation is what a step needs beyond writes of the ledger. The driver carries it out and records its result.
type operation interface{ isOperation() }

type (
	// applyStep creates, updates or removes an object, with the rights of the revision's client.
	applyStep struct {
		plan.Step
		plan *plan.Plan
	}
	// backUp asks for the backups of a service.
	backUp struct {
		service string
		local   bool // see cluster.RestorePoint
	}
	// checkSite begins the check of a service's site and published ports.
	checkSite struct{ gateways.Demand }
)

func (applyStep) isOperation() {}
func (backUp) isOperation()    {}
func (checkSite) isOperation() {}

// facts are what the leader knows of a revision besides the store. The driver gathers them before each step.
type facts struct {
	// content is nil for a restart without one, and if it has been removed.
	content *revision.Content
	// state returns what the revision's client sees of the stack. It is computed from the ledger when it is
	// first needed.
	state func() *plan.State
	// services has those that the revision has written or does not change, and sites their checks. Both are by name.
	services map[string]serviceStatus
	sites    map[string]gateways.Verdict
	// loads has those of the revision's dumps, by the ids of their backups.
	loads map[string]loadResult
	// refusal is the error of a write that has been given up, or nil.
	refusal error
	// since is when this leader first saw the revision, and active when that last had a reason to take long.
	since, active time.Time

	// traffic has that of the stack's sites, by the ids of their services. It is empty while services are written.
	traffic map[string]siteTraffic
	// schemas are the present ones. They are nil until a revision that serves worse has asked for them.
	schemas *cluster.Schemas
	// problems are those of the swarm. They are known only in the phase cluster.Monitoring.
	problems []skepapi.ProblemStatus
}

// siteTraffic is what the gateways have seen of a site.
type siteTraffic struct {
	grade gateways.Grade
	// problem says how it fails its visitors. It is known only in the phase cluster.Checking.
	problem string
	// baseline has the requests of the hour before the revision, and periods those of its monitoring so far.
	baseline cluster.RequestCounts
	periods  []cluster.RequestCounts
}

// step is one decision about a revision. Its methods are pure: they change only the ledger and the list of operations.
type step struct {
	facts
	ledger *Ledger
	// Stack, View and Now are those of the ledger.
	Stack *cluster.Stack
	View  store.View
	Now   time.Time

	r          *cluster.Revision
	operations []operation
}

// advance decides what comes next for the current revision of a ledger. If it changes the ledger, that must be written
// before any operation is carried out.
func advance(l *Ledger, f facts) []operation {
	s := &step{facts: f, ledger: l, Stack: l.Stack, View: l.View, Now: l.Now, r: l.Edit(l.History.Current().Number)}
	if s.interrupted() {
		return nil
	}

	switch s.r.Phase {
	case cluster.Waiting:
		s.awaitTurn()
	case cluster.BackingUp:
		s.backUp()
	case cluster.Preparing:
		prepareCopy(s)
	case cluster.Fetching:
		s.fetch()
	case cluster.Restoring:
		s.restore()
	case cluster.Migrating, cluster.Starting:
		if loadDumps(s) {
			s.start()
		}
	case cluster.Checking:
		s.check()
	case cluster.Monitoring:
		s.watch()
	}

	return s.operations
}

func (s *step) do(op operation) { s.operations = append(s.operations, op) }

func (s *step) failWith(f cluster.Failure) { s.ledger.fail(s.r, f, s.state()) }

// plan returns what is left to do. If that is not possible any more, it fails the revision and returns nil.
func (s *step) plan() *plan.Plan {
	p := planOf(s.r, s.content, s.state())
	if err := cmp.Or(p.CheckPossible(), p.CheckPayloads()); err != nil {
		s.failWith(cluster.Failure{Code: cluster.FailedRefused, Detail: err.Error()})
		return nil
	}

	return p
}

// service returns a service of the stack, or nil if there is none that the revision's client owns.
func (s *step) service(name string) *cluster.Service { return serviceOf(s.View, s.r, name) }

func serviceOf(v store.View, r *cluster.Revision, name string) *cluster.Service {
	found := v.ServiceByName(name)
	if found == nil || found.HookOf != nil {
		return nil
	}
	if found.Spec.Labels[cluster.LabelStack] != r.Stack || !r.Order.Rights.Owns(found.Spec.Labels) {
		return nil
	}

	return found
}

// interrupted ends a revision that must not go on, and reports whether it has.
func (s *step) interrupted() bool {
	r := s.r
	removed := r.ConfigID != "" && store.Configs.Get(s.View, r.ConfigID) == nil

	switch {
	case removed, s.Stack.Removing, s.View.Cluster().Recovery != nil && r.Phase == cluster.Monitoring:
		s.ledger.supersede(r, nil)
	case r.Phase == cluster.Monitoring:
		return false
	case s.View.Cluster().Recovery != nil: // its migration may be the reason for the restore
		s.failWith(cluster.Failure{
			Code: cluster.FailedInterrupted, Stays: cluster.StaysByUser,
			Detail: "the swarm was restored from a backup made during the deploy: deploy again, or roll back",
		})
	case s.refusal != nil:
		s.failWith(cluster.Failure{Code: cluster.FailedRefused, Detail: sanitize.WithoutRPC(s.refusal.Error())})
	case s.accessEnded() && !restoring(r):
		s.failWith(cluster.Failure{Code: cluster.FailedAccess, Detail: "the access of " + r.Order.Client.Name + " has ended or was rotated"})
	default:
		return false
	}

	return true
}

// accessEnded reports whether the client of the revision has lost its grant, or has got new credentials because the old
// ones may be lost. A change of its rights counts only for each write.
func (s *step) accessEnded() bool {
	o := s.r.Order
	if o.Grant == "" {
		return false
	}

	g := store.Grants.Get(s.View, o.Grant)
	return g == nil || g.Expired(s.Now) || !bytes.Equal(g.Credentials(), o.Credentials)
}

// awaitTurn waits until the revision would cut no migration of an earlier one short, and then fixes its writes.
func (s *step) awaitTurn() {
	r, p := s.r, s.plan()
	if p == nil {
		return
	}

	r.Order.Overtakes = nil
	if r.Waits = p.Endangered(); r.Waits != "" {
		for _, w := range p.ServiceWrites() {
			if live := s.service(w.Name); live != nil && live.Hook.Before() {
				r.Order.Overtakes = append(r.Order.Overtakes, w.Name)
			}
		}
		return
	}

	if s.awaitsDatabases(p) {
		return
	}

	r.Order.Planned, r.Writes, r.Skipped, r.Migrates = true, p.ServiceWrites(), p.Skipped, p.Migrates()
	r.Changes = clean(p.Summary())
	for _, text := range p.Exceptions {
		warn(r, text)
	}

	r.RestorePoints = nil
	if r.Migrates && !replacesData(r) { // a restore sets the present data aside itself
		r.RestorePoints = restorePoints(s.View, p)
	}

	switch {
	case r.Copy != nil && r.Copy.Via != "":
		r.Enter(cluster.Preparing, s.Now)
	case replacesData(r):
		r.Enter(cluster.Fetching, s.Now)
	case len(r.RestorePoints) > 0:
		r.Enter(cluster.BackingUp, s.Now)
	default:
		s.apply(p)
	}
}

// apply lets the revision write services, after it has noted what an undo and a watch need to know of them.
func (s *step) apply(p *plan.Plan) {
	r, order := s.r, s.r.Order
	order.Fallback = s.state().Fallback(p.Content)
	order.Before = maps.Collect(maps.All(order.Before)) // never nil

	for _, x := range p.Steps {
		if x.Kind != skepapi.KindService {
			continue
		}

		if _, known := order.Before[x.Name]; x.Verb != skepapi.Keep && !known {
			order.Before[x.Name] = s.former(x)
		}
		if status, known := s.services[x.Name]; x.Verb == skepapi.Keep && known && !status.serves {
			order.Ailing = append(order.Ailing, x.Name)
		}

		isSite := s.View.Routes()[x.ID] != nil
		if x.Verb == skepapi.Keep && isSite && s.traffic[x.ID].grade == gateways.Works {
			order.Working = append(order.Working, x.Name)
		}
	}

	if r.Migrates || replacesData(r) {
		s.Stack.Migrated = ""
	}

	r.Applied = true
	s.ledger.runValues(r)
	if r.Migrates {
		r.Enter(cluster.Migrating, s.Now)
	} else {
		r.Enter(cluster.Starting, s.Now)
	}
}

// former describes the service of a step before that.
func (s *step) former(x plan.Step) cluster.FormerService {
	live := s.service(x.Name)
	if live == nil && x.TakesNameOf != "" {
		site := s.traffic[x.TakesNameOf]
		return cluster.FormerService{New: true, Grade: int(site.grade), Baseline: site.baseline}
	}
	if live == nil {
		return cluster.FormerService{New: true, Grade: int(gateways.Missing)}
	}

	was := cluster.FormerService{
		Image: cluster.ImageName(live.Spec), RegistryAuth: live.RegistryAuth,
		Volumes:  cluster.WrittenVolumes(live.Spec),
		Baseline: s.traffic[live.ID].baseline, Grade: int(gateways.Missing),
	}

	switch {
	case s.View.Routes()[live.ID] == nil || x.Service == nil:
	case maps.Equal(route.Labels(live.Spec.Labels), route.Labels(x.Service.Spec.Labels)): // each new task is compared with the old ones
		was.Grade = int(gateways.Broken)
	default:
		was.Grade = int(max(gateways.Broken, s.traffic[live.ID].grade))
	}

	return was
}

// check waits for the checks of the sites, removes what is no longer needed, and lets the revision serve.
func (s *step) check() {
	r := s.r
	if s.failsWithAService() || !s.checkSites() {
		return
	}

	if !r.Order.Cleaned {
		p := s.plan()
		if p == nil || s.removeLate(p) {
			return
		}

		for _, x := range p.Cleanup(r.Began()) {
			s.do(applyStep{x, p})
		}
		if r.Order.Cleaned = len(s.operations) == 0; !r.Order.Cleaned {
			return
		}
	}

	if r.Migrates && !r.Older && s.content != nil {
		s.Stack.Migrated = plan.MigrationSum(s.content.Stack)
	}

	s.warnOfUnplaced()
	s.ledger.warnOfConflicts(r)
	s.ledger.noteServed(r)
	s.beginWatch()
}

// warnOfUnplaced names the global services that are ready only because no node suits them.
func (s *step) warnOfUnplaced() {
	for _, name := range wanted(s.r, s.content) {
		service := s.service(name)
		isGlobal := service.Spec.Mode.Global != nil || service.Spec.Mode.GlobalJob != nil
		if isGlobal && !readiness.Scheduled(service.Spec) && len(s.View.TasksOf(service.ID)) == 0 {
			warn(s.r, "service "+name+" has not run, since no node suits it")
		}
	}
}

// removeLate removes the services that had to stay until the rest had passed its check, and reports whether any is left.
func (s *step) removeLate(p *plan.Plan) bool {
	for _, x := range p.Pending(true) {
		s.do(applyStep{x, p})
	}

	return len(s.operations) > 0
}
