package volume

import (
	"context"
	"errors"

	"github.com/skep-dev/skep/internal/cluster"
)

// candidate is an anonymous volume of a task that becomes its replica's volume if a database appears in it.
type candidate struct {
	mount  cluster.ReplicaMount
	labels map[string]string
}

// AttachIfDatabase makes AttachDatabases search an anonymous volume, for as long as it is mounted. The arguments are those
// of Attach.
func (k Keeper) AttachIfDatabase(m cluster.ReplicaMount, anonymous string, labels map[string]string) {
	k.Store.candidates.Store(anonymous, candidate{m, labels})
}

// AttachDatabases attaches the candidates that have the files of a database. A Redis that is only a cache does not count.
func (k Keeper) AttachDatabases(ctx context.Context) (err error) {
	for key, value := range k.Store.candidates.Range {
		name, c := key.(string), value.(candidate)
		data, dataErr := k.Store.Data(name)
		if dataErr != nil || len(k.Store.using.of(name)) == 0 {
			k.Store.candidates.Delete(name)
			continue
		}

		if found, _ := findDatabase(data.Path, "."); !found.isDurable() {
			continue
		}

		if _, attachErr := k.Attach(ctx, c.mount, "", name, c.labels); attachErr != nil {
			err = errors.Join(err, attachErr)
			continue
		}
		k.Store.candidates.Delete(name)
	}

	return err
}
