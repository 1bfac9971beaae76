package revisions

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
)

// runUpgradeJob creates the job of a stage. A failure is repeated, or fails the revision.
func (d *driver) runUpgradeJob(ctx context.Context, v store.View, r *cluster.Revision, op runUpgradeJob) {
	spec, auth, err := d.upgradeSpec(ctx, v, r, op)
	if err == nil {
		err = d.storeUpgradeJob(ctx, op, spec, auth)
	}
	if err != nil {
		d.noteFailure(fmt.Errorf("the upgrade of service %s: %w", op.Name, err), false)
		return
	}

	d.failingSince = time.Time{}
}

// upgradeSpec returns the spec and the registry login for a stage: the present ones for the dump, and else the new ones.
func (d *driver) upgradeSpec(ctx context.Context, v store.View, r *cluster.Revision, op runUpgradeJob) (*swarm.ServiceSpec, string, error) {
	service := v.Service(op.ID)
	if service == nil {
		return nil, "", errs.NotFoundf("the service was removed")
	}
	if op.stage == cluster.UpgradeDump {
		return service.Spec, service.RegistryAuth, nil
	}

	proposal, err := d.permit(ctx, v, r, op.applyStep)
	if err != nil {
		return nil, "", err
	}

	spec, auth := &proposal.Services[0].Spec, r.Order.RegistryAuth[op.Service.Spec.TaskTemplate.ContainerSpec.Image]
	if cluster.ImageName(spec) == cluster.ImageName(service.Spec) { // else its login may be for another registry
		auth = cmp.Or(auth, service.RegistryAuth)
	}

	return spec, auth, d.API.Control.Services.AdmitImage(ctx, spec, service, auth)
}

// storeUpgradeJob stores the job and its id in one write, so that a stage runs once, whichever manager leads.
func (d *driver) storeUpgradeJob(ctx context.Context, op runUpgradeJob, spec *swarm.ServiceSpec, auth string) error {
	return reconcile.Edit(ctx, d.Store, d.Propose, func(v store.View) ([]store.Change, error) {
		l := NewLedger(time.Now(), v, d.stack)
		service := v.Service(op.ID)
		if l.History.Current().Number != d.number || service == nil {
			return nil, nil
		}

		r := l.Edit(d.number)
		u := &r.Writes[slices.IndexFunc(r.Writes, func(w cluster.ServiceWrite) bool { return w.Name == op.Name })].Upgrade
		if u.Job != "" || u.Stage != op.stage {
			return nil, nil
		}

		job, err := d.API.Control.Services.CommandJob(v, service, spec, dbpassword.UpgradeEntrypoint(string(u.Stage), u.From, u.To))
		if err != nil {
			return nil, err
		}

		// The old files survive a kill as they do a power cut. The check needs room beside the server.
		t := &job.Spec.TaskTemplate
		t.ContainerSpec.User, t.ContainerSpec.StopSignal = cmp.Or(t.ContainerSpec.User, "postgres"), "SIGKILL"
		t.Resources = &swarm.ResourceRequirements{Limits: cmp.Or(t.Resources, &swarm.ResourceRequirements{}).Limits}
		job.RegistryAuth, u.Job = auth, job.ID
		l.Write(store.Services.Create(job))

		return l.Changes(), nil
	})
}
