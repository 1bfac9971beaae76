package stacks

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// A submission with Keep is a restart that first stores a cluster.KeptPath for each database, and makes its volume an awaited
// one on the container's node. The restart gives the services the volume and stops their tasks. The node then copies the
// database, and its report lets the new tasks start.

// keeping is a database that a draft moves into a volume.
type keeping struct {
	source store.DatabaseOn
	path   cluster.KeptPath
}

// keeper is the draft of a submission with Keep.
type keeper struct {
	*revisions.Draft
	keeps []keeping
}

func (d *keeper) plan() error {
	d.Reuse(d.Ledger.History.Live())
	d.Store = d.storeKept
	d.Revision.Older = d.Have.History.RolledBack()

	switch {
	case !d.Rights.HasStack(d.Stack):
		return errs.Deniedf("the stack %s is outside of your part of the swarm", d.Stack)
	case d.Content == nil:
		return errs.NotFoundf("stack %s has no revisions: they begin with its next 'skep stack deploy'", d.Stack)
	case d.Have.Record.Preview != nil:
		return errs.Conflictf("the stack %s is a preview, whose data goes with its branch", d.Stack)
	case d.Have.Record.IsClosed():
		return errs.Conflictf("the stack %s is an isolated copy, which has no backups", d.Stack)
	}

	sources, err := d.sourcesToKeep()
	if err != nil {
		return err
	}

	record := *d.Have.Record
	d.Have.Record = &record
	for _, source := range sources {
		k, err := d.newKeeping(source)
		if err != nil {
			return err
		}

		d.keeps, record.Settings.Kept = append(d.keeps, k), withKept(record.Settings.Kept, k.path)
		d.Kept = append(d.Kept, k.String())
		for i := range d.Have.LayerDatabases {
			k.order(&d.Have.LayerDatabases[i])
		}
	}
	if len(record.Settings.Kept) > cluster.MaxKeptPaths {
		return errs.Conflictf("a stack can keep %d paths by this command: mount volumes in its files", cluster.MaxKeptPaths)
	}

	// A job gets the volume with its next run, and a write would begin one.
	d.Revision.Order.Only = slices.DeleteFunc(plan.KeepPaths(d.Have.Specs(), &record), func(name string) bool {
		spec := &d.Have.Service(name).Spec
		return cluster.Job(spec) && !readiness.Scheduled(spec)
	})
	if len(d.Revision.Order.Only) == 0 {
		return errs.NotFoundf("no container of %s has a database outside of its volumes", cmp.Or(strings.Join(d.Body.Services, ", "), "the stack "+d.Stack))
	}

	return nil
}

// sourcesToKeep returns the database that fills each new volume.
func (d *keeper) sourcesToKeep() (sources []store.DatabaseOn, _ error) {
	named, err := plan.Restarted(d.Have, d.Stack, d.Body.Services)
	if err != nil {
		return nil, err
	}

	specs := d.Have.Specs()
	plan.KeepPaths(specs, d.Have.Record)
	all := slices.DeleteFunc(store.LayerDatabases(d.View), func(x store.DatabaseOn) bool {
		at := slices.IndexFunc(specs, func(spec *swarm.ServiceSpec) bool { return spec.Name == x.Service })
		return at < 0 || cluster.KeepsPath(specs[at], x.Path) && x.Volume == ""
	})

	isNamed := func(x store.DatabaseOn) bool { return len(d.Body.Services) == 0 || slices.Contains(named, x.Service) }
	isChosen := func(x store.DatabaseOn) bool {
		return d.Body.KeepFrom != "" && strings.HasPrefix(x.Container, d.Body.KeepFrom)
	}
	if d.Body.KeepFrom != "" && !slices.ContainsFunc(all, isChosen) {
		return nil, errs.NotFoundf("no container %.64q of the stack %s has a database outside of its volumes", d.Body.KeepFrom, d.Stack)
	}

	for _, first := range all {
		sharesVolume := func(x store.DatabaseOn) bool { return d.shareVolume(first, x) }
		if !isNamed(first) || slices.ContainsFunc(sources, sharesVolume) {
			continue
		}

		rivals := filter(all, sharesVolume)
		if slices.ContainsFunc(rivals, func(x store.DatabaseOn) bool { return x.Volume != "" }) { // it is being copied already
			continue
		}

		// What a job has migrated counts only if no task that serves has a database.
		isServing := func(x store.DatabaseOn) bool { return x.Stack != "" }
		for _, preferred := range []func(store.DatabaseOn) bool{isChosen, isServing, isNamed} {
			if slices.ContainsFunc(rivals, preferred) {
				rivals = filter(rivals, preferred)
			}
		}
		if err := d.checkSource(rivals); err != nil {
			return nil, err
		}
		sources = append(sources, rivals[0])
	}

	return sources, nil
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return !keep(x) })
}

// shareVolume reports whether two databases would get the same volume. The files of a server are never shared.
func (d *keeper) shareVolume(a, b store.DatabaseOn) bool {
	sameProgram := a.Shareable() && cluster.SameImage(&d.Have.Service(a.Service).Spec, &d.Have.Service(b.Service).Spec)
	return a.Path == b.Path && (a.Service == b.Service || sameProgram)
}

// checkSource returns an error unless exactly one database could fill a volume, and can do so now.
func (d *keeper) checkSource(rivals []store.DatabaseOn) error {
	const unchanged = "nothing was changed, because "

	var lines string
	for _, x := range rivals {
		until := "still runs"
		if !x.Runs() {
			until = "ended " + x.Ended.UTC().Format(time.DateTime)
		}
		if !x.Written.IsZero() {
			until += ", last written " + x.Written.UTC().Format(time.DateTime)
		}
		lines += fmt.Sprintf("\n  %s  %s on %s, started %s, %s", x.ShortID(), x.Service, x.Node.Hostname(), x.Started.UTC().Format(time.DateTime), until)
	}

	first := rivals[0]
	s := d.View.ServiceByName(first.Service)
	r := s.Spec.Mode.Replicated
	hasSeveral := r != nil && r.Replicas != nil && *r.Replicas > 1 || s.Options().Scale.Highest > 1
	choose := fmt.Sprintf("'skep stack keep --from CONTAINER %s'", d.Stack)

	switch {
	case s.Spec.Mode.Global != nil:
		return errs.Conflictf(unchanged+"service %s is global: mount a volume for %s in its files", first.Service, first.LayerDatabase)
	case hasSeveral:
		return errs.Conflictf(unchanged+"each replica of %s has its own copy of %s (times in UTC):%s\nRun 'skep service scale %[1]s=1', which keeps "+
			"these containers, and then %[4]s. Several replicas need a database server: see 'skep stack add'", first.Service, first.LayerDatabase, lines, choose)
	case len(rivals) > 1:
		return errs.Conflictf(unchanged+"several containers have %s (times in UTC):%s\nChoose the one that counts with %s", first.LayerDatabase, lines, choose)
	case !first.Node.Up():
		return errs.Conflictf(unchanged+"%s is on node %s, which is down", first.LayerDatabase, first.Node.Hostname())
	case !labels.Linkable(first.Path) || strings.Contains(first.Path, "{{") || strings.ContainsRune(first.Path, unicode.ReplacementChar):
		return errs.Conflictf(unchanged+"a mount or a link cannot have the characters in the path of %s", first.LayerDatabase)
	}

	return nil
}

// newKeeping chooses the services and the volume for a database.
func (d *keeper) newKeeping(source store.DatabaseOn) (keeping, error) {
	owner := d.View.ServiceByName(source.Service)
	if users := usersOfJobsImage(d.View, owner); cluster.Job(owner.Spec) && len(users) > 0 {
		hasSite := func(s *cluster.Service) bool { return d.View.Routes()[s.ID] != nil }
		owner = users[max(0, slices.IndexFunc(users, hasSite))]
	}

	k := keeping{source: source, path: cluster.KeptPath{
		ServiceRef: plan.RefTo(owner.Spec), Path: source.Path, IsFile: source.IsFile, Shared: source.Shareable(),
	}}
	for _, s := range d.Have.Services {
		isOther := s.ID != owner.ID && (cluster.SameImage(&s.Spec, owner.Spec) && k.path.Shared || s.Spec.Name == source.Service)
		if isOther && len(k.path.Others) < cluster.MaxKeptPaths {
			k.path.Others = append(k.path.Others, s.Spec.Name)
		}
	}

	// The first name is the one that an implied project chooses for the path.
	for _, prefix := range []string{"", strings.TrimPrefix(owner.Spec.Name, d.Stack+"_")} {
		k.path.Volume = compose.Scoped(d.Stack, cluster.VolumeNameOf(prefix+source.Path))
		if !d.volumeIsTaken(k.path.Volume) {
			return k, nil
		}
	}

	return k, errs.Conflictf("nothing was changed, because the volume %s exists already: remove or rename it", k.path.Volume)
}

func (d *keeper) volumeIsTaken(name string) bool {
	for _, spec := range d.Have.Specs() {
		if slices.Contains(cluster.WrittenVolumes(spec), name) {
			return true
		}
	}

	return d.View.LocalVolume(name) != nil || slices.ContainsFunc(d.keeps, func(k keeping) bool {
		return k.path.Volume == name
	})
}

// withKept returns the kept paths of a stack with a new one, which replaces one of its service at the same path.
func withKept(all []cluster.KeptPath, kept cluster.KeptPath) []cluster.KeptPath {
	return append(filter(all, func(old cluster.KeptPath) bool { return old.Service != kept.Service || old.Path != kept.Path }), kept)
}

// order gives a database its volume, if it is the source.
func (k keeping) order(d *cluster.LayerDatabase) {
	if d.Container == k.source.Container && d.Path == k.source.Path {
		d.Volume = k.path.Volume
	}
}

func (k keeping) String() string {
	return fmt.Sprintf("service %s: %s moves from the container %s to the volume %s", k.path.Service, k.source.LayerDatabase, k.source.ShortID(), k.path.Volume)
}

// storeKept stores the settings of a draft with Keep, and the orders that fill their volumes.
func (d *keeper) storeKept(l *revisions.Ledger) error {
	for _, k := range d.keeps {
		isSource := func(x store.DatabaseOn) bool {
			return x.Container == k.source.Container && x.Path == k.source.Path && x.Volume == ""
		}
		if l.View.LocalVolume(k.path.Volume) != nil || !slices.ContainsFunc(store.LayerDatabases(l.View), isSource) {
			return errs.Conflictf("nothing was changed, because %s has changed meanwhile", k.source.LayerDatabase)
		}

		l.Stack.Settings.Kept = withKept(l.Stack.Settings.Kept, k.path)
		l.Write(store.PutVolume(&cluster.LocalVolume{
			Name: k.path.Volume, Home: k.source.Node.ID, Service: k.path.Service, Kept: true, Awaited: true,
		}))
	}

	l.Write(store.EditLayerDatabases(l.View, func(x *cluster.LayerDatabase) {
		for _, k := range d.keeps {
			k.order(x)
		}
	})...)

	return nil
}
