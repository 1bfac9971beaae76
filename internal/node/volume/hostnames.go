package volume

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"strings"

	"github.com/containerd/errdefs"
)

// hostnameLabel, followed by the name of a replica, carries an entry of record.Hostnames through moves and backups, which
// keep only the data and the labels of a volume. Clients and the checks of their rights never see it.
const hostnameLabel = "com.docker.swarm.hostname."

// takeHostnames moves the host names in the labels of a record to r.Hostnames.
func (r *record) takeHostnames() {
	for key, hostname := range r.Labels {
		if replica, ok := strings.CutPrefix(key, hostnameLabel); ok {
			r.setHostname(replica, hostname)
			delete(r.Labels, key)
		}
	}
}

func (r *record) setHostname(replica, hostname string) {
	if r.Hostnames == nil {
		r.Hostnames = map[string]string{}
	}
	r.Hostnames[replica] = hostname
}

// exportedLabels returns the labels that go with the data in a move or a backup.
func (r record) exportedLabels() map[string]string {
	if len(r.Hostnames) == 0 {
		return r.Labels
	}

	labels := map[string]string{}
	maps.Copy(labels, r.Labels)
	for replica, hostname := range r.Hostnames {
		labels[hostnameLabel+replica] = hostname
	}

	return labels
}

// Hostname returns the host name that a volume has stored for a replica, or "".
func (k Keeper) Hostname(name, replica string) string {
	r, _ := k.Store.read(name) // a missing volume has none
	return r.Hostnames[replica]
}

// SetHostname stores the host name of a replica with a volume, if this host has the volume on its disk.
func (k Keeper) SetHostname(ctx context.Context, name, replica, hostname string) error {
	r, err := k.Store.readLocal(name)
	notOnDisk := errors.Is(err, fs.ErrNotExist) || errdefs.IsConflict(err) || errdefs.IsInvalidArgument(err)
	if notOnDisk {
		return nil
	}
	if err != nil || r.Hostnames[replica] == hostname {
		return err
	}

	return k.Store.edit(ctx, name, func(r record) error {
		defer k.signal()
		r.setHostname(replica, hostname)
		return k.Store.save(r)
	})
}
