package volume

import (
	"context"
	"sync"

	"github.com/skep-dev/skep/internal/errs"
)

// Lender lets a backup read the volumes of a Store directly.
type Lender struct{ Store *Store }

// Mounted reports whether a container has a volume mounted.
func (l Lender) Mounted(name string) bool { return len(l.Store.using.of(name)) > 0 }

// Lend returns the data of a volume that no container has mounted, for one reader at a time. Until the reader calls
// release, the Store calls stop before it mounts, renames or deletes the volume. stop must return only when the reading has
// ended.
func (l Lender) Lend(ctx context.Context, name string, stop func()) (data Data, release func(), err error) {
	s := l.Store
	unlock, err := s.busy.Lock(ctx, name)
	if err != nil {
		return data, nil, err
	}
	defer unlock()
	if data, err = s.Data(name); err != nil {
		return data, nil, err
	}
	if data.SealedBy != "" {
		return data, nil, errs.Conflictf("volume %s is being moved or replaced", name)
	}
	if err := s.checkUnmounted(name); err != nil {
		return data, nil, err
	}
	s.readers.Store(name, stop)
	return data, func() { s.readers.Delete(name) }, nil
}

// readerSet has the functions that stop the readers, by volume.
type readerSet struct{ sync.Map }

// stop ends the reading that Lend has allowed. The caller holds the volume's lock.
func (r *readerSet) stop(name string) {
	if stop, lent := r.Load(name); lent {
		stop.(func())()
	}
}
