package restic

import "context"

// RemoveKey removes a key other than the one that opens the repository. It needs an exclusive lock.
func (r *Repo) RemoveKey(ctx context.Context, id string) error {
	return r.runShort(ctx, command{args: []string{"key", "remove", id}})
}
