package conditions

import (
	"cmp"
	"fmt"
	"time"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// recovery returns the condition of a swarm that is being restored.
func recovery(v store.View) map[string]string {
	if r := v.Recovery(); r != nil {
		return map[string]string{"the swarm": cmp.Or(r.Err, "no tasks are scheduled until that is done")}
	}
	return nil
}

// drill returns the condition of a swarm that is a drill.
func drill(v store.View) map[string]string {
	if !v.Cluster().InDrill() {
		return nil
	}
	return map[string]string{"the swarm": advice.TakeOverCommand("TARGET")}
}

// expectsBackups reports whether it is a problem if a service with the label for backups has none. The registry has that
// label by default.
func expectsBackups(v store.View, service string) bool {
	return !v.Cluster().InDrill() && (service != cluster.RegistryService || v.Target("") != nil)
}

// displacedTargets returns the owners of the targets that this swarm should write to and may not, by the targets' names.
func displacedTargets(v store.View) map[string]string {
	found := map[string]string{}
	for _, t := range store.BackupTargets.List(v) {
		if t.Displaced && !v.Cluster().InDrill() {
			found[t.Name] = advice.TargetOwner(t.Owner)
		}
	}
	return found
}

// passphraseChange is how long the change of a passphrase may be unfinished before that is a condition.
const passphraseChange = 15 * time.Minute

// unfinishedPassphrases returns the targets whose change of the passphrase has stopped, by name, and when that changes if
// the state does not.
func unfinishedPassphrases(now time.Time, v store.View) (found map[string]string, again time.Time) {
	found = map[string]string{}
	for _, t := range store.BackupTargets.List(v) {
		switch due := t.UpdatedAt.Add(passphraseChange); {
		case len(t.Retired) == 0 || t.ReadOnly:
		case due.After(now):
			again = reconcile.Sooner(again, due)
		default:
			found[t.Name] = "the change of its passphrase is unfinished: keep both, and repeat 'skep backup target update --new-passphrase-file'"
		}
	}
	return found, again
}

// unloadedDumps returns the services that a restore has started empty or has returned to their data, by name.
func unloadedDumps(v store.View) map[string]string {
	found := map[string]string{}
	if v.Cluster() == nil {
		return found
	}
	for id, load := range v.Cluster().DumpLoads { // for as long as the transfer is listed
		if dump := store.Backups.Get(v, id); load.Replaced && dump != nil && store.Transfers.Get(v, load.Undo) != nil {
			found[dump.Service] = fmt.Sprintf("its dump %.12s was not restored: %s", id, advice.LoadDumpHint(dump.Service, dump, load))
		}
	}
	for id := range v.Cluster().UnloadedDumps {
		if s := v.Service(id); s != nil {
			if err := store.AwaitsDump(v, s); err != nil {
				found[s.Spec.Name] = err.Error()
			}
		}
	}
	return found
}
