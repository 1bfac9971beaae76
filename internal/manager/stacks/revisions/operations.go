package revisions

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
)

// carryOut runs operations in their order, and records their results. It reports whether there were any.
func (d *driver) carryOut(ctx context.Context, v store.View, r *cluster.Revision, operations []operation) bool {
	var results []func(*cluster.Revision)

	for _, op := range operations {
		// A newer revision has planned with the writes so far.
		if current := store.Revisions.Get(d.Store.View(), cluster.RevisionID(d.stack, d.number)); current == nil || current.Phase != r.Phase {
			break
		}

		var result func(*cluster.Revision)
		switch op := op.(type) {
		case checkSite:
			d.beginCheck(ctx, op)
		case backUp:
			result = d.backUp(ctx, op)
		case readSchemas:
			result = d.readSchemas(ctx, r, op)
		case makeTemporary:
			d.makeTemporary(ctx, r)
		case loadDump:
			result = d.beginLoad(ctx, op)
		case runUpgradeJob:
			d.runUpgradeJob(ctx, v, r, op)
		case applyStep:
			result = d.applyStep(ctx, v, r, op)
		}

		if result != nil {
			results = append(results, result)
		}
		if !d.failingSince.IsZero() {
			break
		}
	}

	d.record(ctx, results)
	if !d.failingSince.IsZero() && d.refusal == nil {
		reconcile.Sleep(ctx, minInterval)
	}

	return len(operations) > 0
}

// record applies the results of operations to the revision, also if it has ended meanwhile.
func (d *driver) record(ctx context.Context, results []func(*cluster.Revision)) {
	err := reconcile.Edit(ctx, d.Store, d.Propose, func(v store.View) ([]store.Change, error) {
		l := NewLedger(time.Now(), v, d.stack)
		if l.History.Get(d.number).Number == 0 {
			return nil, nil
		}

		for _, result := range results {
			result(l.Edit(d.number))
		}
		return l.Changes(), nil
	})
	if err != nil && reconcile.Sleep(ctx, time.Second) { // the next plan finds what has been written
		d.Log.Warn("cannot write a revision", "stack", d.stack, "revision", d.number, "err", err)
	}
}

func (d *driver) beginCheck(ctx context.Context, op checkSite) {
	set := func(result gateways.Verdict) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.sites[op.Name] = result
	}

	set(gateways.Verdict{})
	d.checks.Go(func() {
		set(op.Verify(ctx, d.API.Gateways))
		d.wake()
	})
}

func (d *driver) wake() {
	select {
	case d.woken <- struct{}{}:
	default:
	}
}

// backUp asks for the backups of a restore point.
func (d *driver) backUp(ctx context.Context, op backUp) func(*cluster.Revision) {
	runs, err := d.Volumes.Run(ctx, volumes.RunRequest{Kind: cluster.BackupVolumes, Service: op.service, BeforeDeploy: true, Local: op.local})
	now := time.Now().UTC()

	return func(r *cluster.Revision) {
		point := &r.RestorePoints[slices.IndexFunc(r.RestorePoints, func(p cluster.RestorePoint) bool { return p.Service == op.service })]
		point.Tried, point.Backups = now, nil
		point.Done = err == nil && len(runs) == 0 && !op.local // it has nothing to back up
		if op.local && len(runs) == 0 {
			point.Err = "it has no volume to copy"
		}

		if err != nil {
			point.Err = sanitize.Shorten(sanitize.Line(sanitize.WithoutRPC(err.Error())), maxWarning)
		}
		for _, b := range runs {
			point.Backups = append(point.Backups, b.ID)
		}
	}
}

func (d *driver) makeTemporary(ctx context.Context, r *cluster.Revision) {
	if err := d.API.Copies.SubmitTemporary(ctx, r); err != nil {
		d.noteFailure(fmt.Errorf("the data of %s cannot be prepared: %w", r.Copy.From, err), false)
		return
	}

	d.failingSince = time.Time{}
}

// beginLoad loads a dump in the background.
func (d *driver) beginLoad(ctx context.Context, op loadDump) func(*cluster.Revision) {
	set := func(result loadResult) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.loads[op.Backup] = result
	}

	set(loadResult{})
	d.checks.Go(func() {
		output, err := d.LoadDump(ctx, op.serviceID, op.Backup)
		set(loadResult{ended: true, err: err, output: output})
		d.wake()
	})

	return func(r *cluster.Revision) {
		r.Copy.Loads[slices.IndexFunc(r.Copy.Loads, func(load cluster.CopyLoad) bool { return load.Backup == op.Backup })].Begun = true
	}
}

// schemaTime is how long all databases of a stack have to print their schemas.
const schemaTime = 15 * time.Second

// readSchemas has the nodes read the schemas of the servers.
func (d *driver) readSchemas(ctx context.Context, r *cluster.Revision, op readSchemas) func(*cluster.Revision) {
	ctx, cancel := context.WithTimeout(ctx, schemaTime)
	defer cancel()

	schemas := &cluster.Schemas{Servers: op.servers, Sums: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(op.servers)) {
		sum, err := d.Volumes.Checksum(ctx, name, dbpassword.SchemaCommand(op.servers[name]))
		if err != nil {
			schemas = &cluster.Schemas{Err: "the schema of " + name + " cannot be read: " + err.Error()}
			break
		}
		schemas.Sums[name] = sum
	}

	if r.Phase == cluster.Monitoring {
		d.schemas = schemas
		return nil
	}

	return func(r *cluster.Revision) {
		if r.Order != nil {
			r.Order.Schemas = schemas
		}
	}
}
