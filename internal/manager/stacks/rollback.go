package stacks

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// rollback is the deploy that undoes a failed one, in one log entry. It restores the specs that managers saw, since a
// client can store anything as a revision. Their secrets, configs and files exist as long as their revision does.
type rollback struct {
	revision *cluster.Config
	open     cluster.OpenDeploy
	changes  []store.Change
}

// planRollback returns the rollback of the open deploy, or why there is none.
func (j *judge) planRollback(x *record) (*rollback, error) {
	revision, err := x.copyFallback(j.NewID())
	if err != nil {
		return nil, err
	} else if j.nodeFails(x) {
		return nil, errors.New("a node is failing, which may be the cause")
	}
	r := &rollback{revision, cluster.OpenDeploy{Rights: x.Open.Rights}, []store.Change{store.Configs.Create(revision)}}
	var restored []*cluster.Service
	for _, name := range slices.Sorted(maps.Keys(x.Open.Before)) {
		s, was := x.service(name), x.Open.Before[name]
		changed := slices.Contains(x.Open.Changed, name)
		if changed {
			if err := cmp.Or(x.checkData(s, was.Spec), x.checkRights(s, was.Spec)); err != nil {
				return nil, fmt.Errorf("service %s %w", name, err)
			}
		}
		switch {
		case was.Spec == nil:
			if changed && s != nil { // its volumes stay
				r.changes = append(r.changes, store.Services.Delete(s))
			}
			continue
		case x.runsOnce(s, was.Spec): // restoring it would run it again
			continue
		case !changed, s != nil && s.Hook == nil && sameJSON(s.Spec, was.Spec):
		case s == nil:
			restored = append(restored, &cluster.Service{ID: j.NewID(), Spec: was.Spec, RegistryAuth: was.RegistryAuth})
		default:
			n := x.restore(*s, was)
			restored, r.changes = append(restored, n), append(r.changes, store.Services.Update(n))
		}
		r.open.Services = append(r.open.Services, name)
	}
	r.open.Changed = x.Open.Changed
	return r, r.check(j, x, restored)
}

// check validates the restored services in a copy of the state that has the changes so far, since they may exchange ports
// and host names. It adds the changes that create the removed ones.
func (r *rollback) check(j *judge, x *record, restored []*cluster.Service) error {
	fork, size := j.Store.Fork(), 0
	for _, c := range r.changes {
		c.Expect = 0 // the store may be ahead of the view; the real write then fails and is planned again
		if s, is := c.Object.(*cluster.Service); is {
			c.Object = new(*s) // the store keeps the object
		} else if c.Op != store.OpDelete {
			continue
		}
		if err := fork.Apply(fork.View().Index()+1, store.Entry{Changes: []store.Change{c}}); err != nil {
			return err
		}
	}
	for _, s := range restored {
		old := x.v.Service(s.ID)
		if err := j.CheckRestore(fork.View(), old, *s.Spec); err != nil {
			return fmt.Errorf("service %s: %w", s.Spec.Name, err)
		} else if old != x.v.ServiceByName(s.Spec.Name) {
			return fmt.Errorf("another service has the name %s", s.Spec.Name)
		} else if old == nil {
			r.changes = append(r.changes, store.Services.Create(s))
		}
	}
	for _, c := range append(x.changes(), append(r.changes, store.Configs.Update(x.newest()))...) {
		size += c.Size()
	}
	if !store.Fits(size) {
		return errors.New("it is too large for one write")
	}
	return seal.Check(j.Store, r.changes)
}

// restore returns s with its former spec. As in `service rollback`, no hook runs, and a failure pauses the update.
func (x *record) restore(s cluster.Service, was cluster.FormerService) *cluster.Service {
	s.Previous, s.PreviousAuth = s.Spec, s.RegistryAuth
	s.Spec, s.RegistryAuth, s.Hook = slot.WithScale(was.Spec, s.Spec), was.RegistryAuth, nil
	if !cluster.Job(s.Spec) {
		s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackStarted, StartedAt: new(x.now), Message: "the deploy of its stack failed"}
	}
	return &s
}

// copyFallback returns the next revision, with the content and the author of the one before the open deploy.
func (x *record) copyFallback(id string) (*cluster.Config, error) {
	at := slices.IndexFunc(x.revisions, func(c *cluster.Config) bool { return numberOf(c) == x.Open.Fallback })
	if at < 0 {
		return nil, errors.New("no working revision ran before this deploy")
	}
	spec, number := *x.revisions[at].Spec, numberOf(x.newest())+1
	spec.Name, spec.Labels = cluster.RevisionName(x.Name, number), maps.Clone(spec.Labels)
	spec.Labels[labels.StackRevision], spec.Labels[labels.StackOutcome] = strconv.Itoa(number), labels.OutcomeUnfinished
	var fields map[string]json.RawMessage
	if json.Unmarshal(spec.Data, &fields) != nil || fields == nil || store.Configs.Named(x.v, spec.Name) != nil {
		return nil, fmt.Errorf("revision %d cannot be copied to the config %s", x.Open.Fallback, spec.Name)
	}
	fields["Number"], fields["Note"] = fmt.Append(nil, number), fmt.Appendf(nil, `"back to %d"`, x.Open.Fallback)
	var err error
	spec.Data, err = json.Marshal(fields)
	return &cluster.Config{ID: id, Spec: &spec}, err
}

// runsOnce reports whether a spec is that of a job or a one-shot service without a schedule. s may be nil.
func (x *record) runsOnce(s *cluster.Service, spec *swarm.ServiceSpec) bool {
	condition := cmp.Or(spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{}).Condition
	ended := condition == swarm.RestartPolicyConditionNone
	if s != nil && (ended || condition == swarm.RestartPolicyConditionOnFailure) {
		tasks := x.v.TasksOf(s.ID)
		ended = slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return t.Status.State == cluster.StateComplete }) &&
			!slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return t.Status.Serving })
	}
	return slot.ScheduleIn(spec) == nil && (cluster.Job(spec) || ended)
}

// checkData returns an error if the former spec of a changed service may not fit the data. s and former may be nil.
func (x *record) checkData(s *cluster.Service, former *swarm.ServiceSpec) error {
	if s == nil {
		return nil
	}
	spec, _ := s.Written()
	for _, m := range cluster.MountsOf(spec) {
		same := func(old mount.Mount) bool { return old.Source == m.Source }
		if m.Type == mount.TypeVolume && m.Source != "" && !m.ReadOnly && former != nil && !slices.ContainsFunc(cluster.MountsOf(former), same) {
			return fmt.Errorf("would lose what it has written to its new volume %s", m.Source)
		}
	}
	asked := slices.ContainsFunc(x.Open.Services, func(name string) bool {
		w := x.service(name)
		return w != nil && w.Options().UpdateWatch > 0 && slot.FailureAction(w, w.Spec) == swarm.UpdateFailureActionRollback
	})
	hooked := spec.Labels[labels.HookPre]+spec.Labels[labels.HookPost] != "" && (former == nil || !slot.SameRelease(former, spec))
	if !asked && (hooked || x.runsOnce(s, spec)) {
		return errors.New("has a hook or job that may have migrated data; with update_config.failure_action: rollback, " +
			"a watched service is rolled back anyway")
	}
	return nil
}

// checkRights returns an error if the client of the deploy could not undo the change of a service itself. A client can
// make its deploy fail, and must not regain that way what an admin has taken. s and former may be nil.
func (x *record) checkRights(s *cluster.Service, former *swarm.ServiceSpec) error {
	switch {
	case s != nil && cmp.Or(cluster.AuthorOf(s.Spec.Labels), &cluster.Author{}).Revoked:
		return errors.New("would regain what an admin has removed from it")
	case x.Open.Rights == nil, s == nil && former == nil:
	case former == nil && x.wrote(s.Spec), former != nil && x.wrote(former) && x.mayUse(former, s):
	case former != nil && s != nil && (sameJSON(s.Spec, former) || s.Previous != nil && sameJSON(slot.WithScale(s.Previous, former), former)):
		// The client gets the same with update_config.failure_action: rollback.
	default:
		return errors.New("has parts that the client of the deploy may not restore")
	}
	return nil
}

// wrote reports whether all of a spec was written with the rights of the open deploy.
func (x *record) wrote(spec *swarm.ServiceSpec) bool {
	a := cluster.AuthorOf(spec.Labels)
	return a != nil && sameJSON(a, cluster.Author{Name: a.Name, ClientRights: *x.Open.Rights, Hooked: a.Hooked})
}

// mayUse reports whether the client of the open deploy owns all secrets, configs and networks of a spec, apart from the
// networks that s is in. s may be nil.
func (x *record) mayUse(spec *swarm.ServiceSpec, s *cluster.Service) bool {
	c, rights := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}), x.Open.Rights
	return !slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool {
		o := store.Secrets.Get(x.v, r.SecretID)
		return o == nil || !rights.Owns(o.Spec.Labels)
	}) && !slices.ContainsFunc(c.Configs, func(r *swarm.ConfigReference) bool {
		o := store.Configs.Get(x.v, r.ConfigID)
		return o == nil || !rights.Owns(o.Spec.Labels)
	}) && (s != nil && sameJSON(s.Spec.TaskTemplate.Networks, spec.TaskTemplate.Networks) ||
		!slices.ContainsFunc(spec.TaskTemplate.Networks, func(at swarm.NetworkAttachmentConfig) bool {
			o := x.v.Network(at.Target)
			return o == nil || !rights.Owns(o.Spec.Labels)
		}))
}
