package plan

import (
	"slices"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// A stack that was removed comes back to the data in its volumes. No backup can be made without a service, so the
// services with that data start before a migration.

// createdOnData returns the steps that create a service on a volume with data, if the plan migrates.
func createdOnData(p *Plan) (steps []Step) {
	if !p.Migrates() {
		return nil
	}

	for _, s := range p.Steps {
		if s.Verb != skepapi.Create || s.Service == nil {
			continue
		}

		mounted := func(v skepapi.NodeVolume) bool {
			_, named := revision.MountOf(&s.Service.Spec, v.Name)
			return named && revision.HoldsData(v)
		}
		if slices.ContainsFunc(p.have.Volumes, mounted) {
			steps = append(steps, s)
		}
	}

	return steps
}

// startsEarly reports whether a step can be carried out before the backups: it has no part in the migration, and needs
// no other step.
func startsEarly(p *Plan, s Step) bool {
	hasPredecessor := slices.ContainsFunc(p.Steps, func(other Step) bool {
		return other.Verb == skepapi.Remove && other.MakesRoomFor(s)
	})
	independent := len(s.Service.After) == 0 && !hasPredecessor
	needsMigration := route.Meant(s.Service.Spec.Labels) || sharesMigratingCode(p, s)

	return independent && !p.migratesIn(s) && !needsMigration
}

// sharesMigratingCode reports whether the service of a step has the image of one that migrates, and so may need that.
func sharesMigratingCode(p *Plan, s Step) bool {
	return slices.ContainsFunc(p.Steps, func(other Step) bool {
		return p.migratesIn(other) && cluster.SameImage(&other.Service.Spec, &s.Service.Spec)
	})
}

// EarlySteps returns the steps that create the databases of a returning stack, so that they can be backed up.
func (p *Plan) EarlySteps() []Step {
	if p.have.History.Live().Number != 0 {
		return nil
	}

	return slices.DeleteFunc(createdOnData(p), func(s Step) bool { return !startsEarly(p, s) })
}

// Unprotected returns a risk for each service that is created on a volume with data and has had backups, and cannot
// start before the migration. hadBackups reports whether one with a name has any. Migrations that have run on the data
// before are no such risk.
func (p *Plan) Unprotected(hadBackups func(service string) bool) (risks []cluster.Risk) {
	if p.have.Record != nil && p.have.Record.Migrated == MigrationSum(p.Content.Stack) {
		return nil
	}

	early := p.EarlySteps()

	for _, s := range createdOnData(p) {
		isEarly := slices.ContainsFunc(early, func(x Step) bool { return x.Name == s.Name })
		if !isEarly && hadBackups(s.Name) {
			risks = append(risks, NoRestorePoint(s.Name, "it does not run yet, but its volume has data",
				"Deploy it without the migration first"))
		}
	}

	return risks
}
