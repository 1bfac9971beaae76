package stacks

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// fail ends the deploy as failed, and rolls a commit or a watched deploy back unless objection says why it must stay.
// service and taskID name what has failed, and may be empty.
func (j *judge) fail(x *record, reason, service, taskID string, objection error) {
	open := x.Open
	var rollback *cluster.OpenDeploy
	if len(x.Last().Progress.Backups) > 0 && slices.ContainsFunc(x.revisions, hasServed) {
		reason += deploy.RestoreAdvice(x.Name)
	}
	if open.Before != nil && len(open.Changed) > 0 {
		if objection = cmp.Or(objection, x.checkGrant()); objection == nil {
			rollback, objection = x.prepareRollback(j.NewID())
		}
		if objection == nil {
			x.deploy().RolledBackTo = open.Fallback
			reason += rolledBackLine(open.Fallback)
		} else if open.Run == "" || open.Fallback != 0 {
			reason += "\nthe stack was not rolled back: " + objection.Error()
		}
	}
	if original := x.undoneDeploy(); original != nil {
		reason = fmt.Sprintf("the rollback to revision %d failed too: %s", original.RolledBackTo, reason)
		original.Reason, original.RolledBackTo = clean(strings.TrimSuffix(original.Reason, rolledBackLine(original.RolledBackTo))+"\n"+reason), 0
	}
	x.set(cluster.OutcomeFailed, reason)
	if x.deploy().Service, x.deploy().TaskID = service, taskID; rollback != nil {
		x.start(rollback)
		x.deploy().Commit = x.DeployOf(open.Fallback).Commit
	}
}

// hasServed reports whether the config of a revision says that it has served.
func hasServed(c *cluster.Config) bool { return c.Spec.Labels[labels.StackOutcome] == "" }

// undoneDeploy returns the failed deploy whose automatic rollback is the last deploy, or nil.
func (x *record) undoneDeploy() *cluster.Deploy {
	if at := len(x.Deploys) - 2; at >= 0 && x.Deploys[at].RolledBackTo != 0 && x.Deploys[at].Ended.Equal(x.Last().Started) {
		return &x.Deploys[at]
	}
	return nil
}

func rolledBackLine(revision int) string {
	return fmt.Sprintf("\nthe stack was rolled back to revision %d", revision)
}

// prepareRollback stores the last revision that served once more, in a config with the given id, and returns its deploy.
// That is what `stack rollback` would submit for the client of the failed deploy.
func (x *record) prepareRollback(id string) (*cluster.OpenDeploy, error) {
	failed := x.Open
	at := slices.IndexFunc(x.revisions, func(c *cluster.Config) bool { return numberOf(c) == failed.Fallback })
	if at < 0 {
		return nil, errors.New("no working revision ran before this deploy")
	}
	r, err := parse(x.revisions[at])
	if err != nil {
		return nil, err
	}
	o := cluster.DeployOptions{Prune: true, BackTo: failed.Fallback, RegistryAuth: map[string]string{}}
	if r.Author != "" { // a limited client has written the revision, so its rights limit the rollback too
		o.Limit = id
	}
	// If the failed deploy has removed a service or changed the name of its image, the rollback needs its former registry login.
	for _, s := range r.Stack.Services {
		was, image := failed.Before[s.Spec.Name], s.Spec.TaskTemplate.ContainerSpec.Image
		if live := x.service(s.Spec.Name); was.RegistryAuth != "" && cluster.ImageName(was.Spec) == cluster.ImageName(&s.Spec) &&
			(live == nil || cluster.ImageName(live.Spec) != cluster.ImageName(&s.Spec)) {
			o.RegistryAuth[image] = was.RegistryAuth
		}
	}
	r.Note, r.Back = fmt.Sprintf("back to %d", failed.Fallback), true
	if err := x.addRevision(r, id); err != nil {
		return nil, err
	}
	back := &cluster.OpenDeploy{
		Services: (&deploy.Plan{Stack: r.Stack}).ServiceNames(), Order: &cluster.DeployOrder{DeployOptions: o, Started: x.now, New: true},
		Rights: failed.Rights, Client: failed.Client, Grant: failed.Grant, GrantRights: failed.GrantRights,
	}
	return back, nil
}

// objection returns why a deploy that serves, but worse than the version before it, must not be rolled back. It returns
// nil if a rollback is safe for the data.
func (x *record) objection() error {
	for _, name := range x.Open.Changed {
		if err := x.checkData(x.service(name), x.Open.Before[name].Spec); err != nil {
			return fmt.Errorf("service %s %w", name, err)
		}
	}
	return nil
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
