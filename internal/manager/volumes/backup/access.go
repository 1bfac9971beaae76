package backup

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// A restore must not revive access that was revoked. So the state is backed up after each change of access, and an older
// state keeps only the access that the newest one still has.

// accessSum returns the Backup.Access of a state.
func accessSum(v store.View) string {
	grants := store.Grants.List(v)
	if len(grants) == 0 {
		return ""
	}

	sum := sha256.New()
	for _, g := range grants {
		fmt.Fprintln(sum, g.ID, g.Version)
	}

	return fmt.Sprintf("%.12x", sum.Sum(nil))
}

// RevokeAgain returns the writes that remove from a restored state the access that has changed or ended in a newer one,
// with warnings for the user.
func RevokeAgain(restored, newest store.View) (changes []store.Change, warnings []string) {
	var names []string
	for _, g := range store.Grants.List(restored) {
		if later := store.Grants.Get(newest, g.ID); later != nil && later.Version == g.Version {
			continue
		}

		names = append(names, g.Name)
		changes = append(changes, store.Grants.Delete(g))
		if account := store.Accounts.Get(restored, g.ID); account != nil {
			changes = append(changes, store.Accounts.Delete(account))
		}
	}

	if len(names) > 0 {
		warnings = append(warnings, "the access of "+strings.Join(names, ", ")+" is not restored, since it was changed or "+
			"removed after that time. To give it again, run 'skep access create'")
	}
	if then, later := restored.Cluster().RootCA, newest.Cluster().RootCA; then.WorkerToken != later.WorkerToken || then.ManagerToken != later.ManagerToken {
		warnings = append(warnings, "the root key or a join token was replaced after that time, and the former one returns. "+
			"To replace it again, run 'skep swarm ca --rotate'")
	}

	return changes, warnings
}
