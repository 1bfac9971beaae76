package conditions

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// minInterval is the shortest time between two passes, so that many changes are handled together.
const minInterval = time.Second

// outagePoll is the time between two passes at most while there is a gateway, since its outages are not in the store.
const outagePoll = 10 * time.Second

// standbyPoll is the same for standbys.
const standbyPoll = 30 * time.Second

// serviceKinds are those that this loop sets. gateways.Admission sets health.PortClosed.
var serviceKinds = slices.DeleteFunc(health.KindsOf(health.Service), func(k health.Kind) bool {
	return k == health.PortClosed
})

// firstPass names the gap until the loop has examined the state once.
const firstPass = "conditions"

// Loop keeps the conditions of services on a manager's board.
type Loop struct {
	Store *store.Store
	// Complete returns an error while the store lacks entries of this manager's log, as after a start.
	Complete func() error
	Health   *health.Board
	// Gateways returns the conditions of gateways and sites, and GatewaysChanged signals news of them. Both may be nil.
	Gateways        func(store.View) map[health.Kind]map[string]string
	GatewaysChanged <-chan struct{}
	// Standbys returns the conditions of passes, or nil if there are no passes. It may be nil.
	Standbys func() map[health.Kind]map[string]string

	withData reconcile.ServiceSet
}

// Run sets and clears conditions until ctx ends.
func (l *Loop) Run(ctx context.Context) error {
	defer l.Health.DropServices()
	l.Health.SetGap(firstPass, health.Gap{
		Kinds:   health.KindsOf(health.Node, health.Service, health.Stack, health.Swarm),
		Subject: "the services", Reason: "the leader has just started",
	})
	defer l.Health.ClearGap(firstPass)

	wake, stop := l.Store.Watch(store.KindService, store.KindTask, store.KindNode, store.KindSecret, store.KindGatewayFile, store.KindCluster,
		store.KindLocalVolume, store.KindTransfer, store.KindBackupTarget, store.KindBackup, store.KindReceiver, store.KindGrant, store.KindStack)
	defer stop()
	l.withData = reconcile.ServiceSet{Has: hasData}
	memo, failing := reconcile.NewMemo(), map[string]details{}
	for {
		var due <-chan time.Time
		if l.Complete() != nil {
			due = time.After(minInterval)
		} else if wakeAt := l.pass(memo, failing); !wakeAt.IsZero() {
			due = time.After(time.Until(wakeAt))
		}
		if poll.Sleep(ctx, minInterval) != nil {
			return nil
		}
		select {
		case <-wake:
		case <-l.GatewaysChanged:
		case <-due:
		case <-ctx.Done():
			return nil
		}
	}
}

// pass updates failing, which has the conditions by service id, and the board. It returns the time of the next pass.
func (l *Loop) pass(memo *reconcile.Memo, failing map[string]details) time.Time {
	now, v := time.Now(), l.Store.View()
	defer l.Health.ClearGap(firstPass)
	memo.Begin(v)
	wakeAt := memo.Services(now, v, &reconcile.Todo{}, func(s *cluster.Service, tasks []*cluster.Task) (wakeAt time.Time) {
		failing[s.ID], wakeAt = plan(now, v, s, tasks)
		return wakeAt
	})
	byKind := map[health.Kind]map[string]string{}
	for _, kind := range serviceKinds {
		byKind[kind] = map[string]string{}
	}
	for id, found := range failing {
		s := v.Service(id)
		if s == nil || found == nil {
			delete(failing, id)
			continue
		}
		for kind, detail := range found {
			byKind[kind][s.Spec.Name] = detail
		}
	}
	byKind[health.Routes], byKind[health.Database] = routes(v), layerDatabases(v)
	if l.Gateways != nil && v.Gateway() != nil {
		l.addGateways(v, byKind)
		wakeAt = reconcile.Sooner(wakeAt, now.Add(outagePoll))
	}
	byKind[health.Certificate], byKind[health.CertificateExpired] = failedOrders(now, v)
	secrets, next := expiringSecrets(now, v)
	byKind[health.CertificateExpires] = secrets
	accesses, stacks, soon := expiring(now, v)
	l.Health.Replace(health.AccessExpires, accesses)
	l.Health.Replace(health.StackExpires, stacks)
	l.Health.Replace(health.Maintenance, inMaintenance(v))
	wakeAt = reconcile.Sooner(wakeAt, soon)
	for _, s := range slot.WithReplicaVolumes(v, l.withData.In(v)) {
		detail, at := backups(now, v, s)
		first, until := firstWrite(now, v, s)
		without, due := unseenWrites(now, v, s)
		for kind, detail := range (details{health.Data: cmp.Or(data(v, s), without), health.Backup: detail, health.Writes: first, health.LostWrites: lostWrites(v, s)}) {
			if detail != "" {
				byKind[kind][s.Spec.Name] = detail
			}
		}
		wakeAt = reconcile.Sooner(reconcile.Sooner(wakeAt, at), reconcile.Sooner(until, due))
	}
	if l.Standbys != nil && len(store.LocalVolumes.List(v)) > 0 {
		for kind, found := range l.Standbys() {
			for name, detail := range found {
				byKind[kind][name] = joinDetails(byKind[kind][name], detail)
			}
		}
		wakeAt = reconcile.Sooner(wakeAt, now.Add(standbyPoll))
	}
	ofTargets, at := swarmBackups(now, v)
	unfinished, due := unfinishedPassphrases(now, v)
	wakeAt = reconcile.Sooner(wakeAt, due)
	maps.Copy(ofTargets, unfinished)
	maps.Copy(byKind[health.Data], unloadedDumps(v))
	maps.DeleteFunc(byKind[health.Backup], func(service, _ string) bool { return !expectsBackups(v, service) })
	l.Health.Replace(health.Gateway, byKind[health.Gateway])
	l.Health.Replace(health.Entry, byKind[health.Entry])
	l.Health.Replace(health.SwarmBackup, ofTargets)
	l.Health.Replace(health.TargetOwner, displacedTargets(v))
	l.Health.Replace(health.Drill, drill(v))
	l.Health.Replace(health.Recovery, recovery(v))
	l.Health.Replace(health.Receiver, failingReceivers(v))
	l.Health.Replace(health.SwarmPlugin, failingPlugins(v))
	wakeAt = reconcile.Sooner(wakeAt, at)
	ofNodes, at := reboots(now, v)
	for kind, found := range ofNodes {
		l.Health.Replace(kind, found)
	}
	wakeAt = reconcile.Sooner(wakeAt, at)
	for _, kind := range serviceKinds {
		l.Health.Replace(kind, byKind[kind])
	}
	return reconcile.Sooner(wakeAt, next)
}

// failingReceivers returns the receivers of alerts that have not taken their last message, by name.
func failingReceivers(v store.View) map[string]string {
	found := map[string]string{}
	for _, r := range store.Receivers.List(v) {
		if r.Err != "" {
			found[r.Name] = "the last message has failed"
		}
	}
	return found
}
