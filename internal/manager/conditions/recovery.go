package conditions

import (
	"cmp"

	"github.com/skep-dev/skep/internal/manager/store"
)

// recovery returns the condition of a swarm that is being restored.
func recovery(v store.View) map[string]string {
	if r := v.Recovery(); r != nil {
		return map[string]string{"the swarm": cmp.Or(r.Err, "no tasks are scheduled until that is done")}
	}
	return nil
}
