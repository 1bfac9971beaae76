package volume

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// pins binds what managed plugins have mounted to paths of the daemon, one for each volume and holder. A plugin could
// replace its own path by a link to the host before the container starts.
type pins struct {
	dir string // if empty, there are no managed plugins
	log *slog.Logger
}

func (p pins) path(name, holder string) string {
	return filepath.Join(p.dir, fmt.Sprintf("%.16x", sha256.Sum256([]byte(name+"\x00"+holder))))
}

// add pins a mount point of the plugin and returns the pin. After an error it has the plugin unmount the volume.
func (p pins) add(ctx context.Context, d driver, name, holder, inPlugin string) (string, error) {
	subpath, err := d.Managed.Subpath(inPlugin)
	if err == nil {
		err = rootfs.Pin(rootfs.Bind{Source: d.Managed.HostMount, Subpath: subpath}, p.path(name, holder))
	}
	if err != nil {
		p.remove(name, holder)
		_ = d.unmount(ctx, name, holder)
		return "", pluginclient.Refused("VolumeDriver.Mount: " + err.Error())
	}
	return p.path(name, holder), nil
}

// remove removes a pin, if it exists.
func (p pins) remove(name, holder string) {
	if p.dir == "" {
		return
	}
	if err := rootfs.Unpin(p.path(name, holder)); err != nil {
		p.log.Warn("cannot unmount volume", "volume", name, "err", err)
	}
}
