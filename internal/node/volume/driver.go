package volume

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// driver is a client for a volume plugin, with the calls of Docker's VolumeDriver protocol. An error of type
// pluginclient.Refused is the plugin's response; any other means that it did not respond properly.
type driver struct{ *pluginclient.Plugin }

// pluginVolume is a volume as its plugin describes it.
type pluginVolume struct {
	Name       string
	Mountpoint string // empty while it is not mounted
	CreatedAt  string
	Status     map[string]any
}

// Timeouts of plugin calls. The last two are Docker's.
const (
	queryTimeout  = 5 * time.Second // Get, Path, List and Capabilities
	removeTimeout = time.Minute     // Remove and Unmount
	createTimeout = 2 * time.Minute // Create and Mount
)

type driverRequest struct {
	Name string            `json:",omitempty"`
	ID   string            `json:",omitempty"` // the holder of a mount
	Opts map[string]string `json:",omitempty"`
}

func (d driver) create(ctx context.Context, name string, opts map[string]string) error {
	return d.Call(ctx, "VolumeDriver.Create", createTimeout, driverRequest{Name: name, Opts: opts}, &struct{}{})
}

func (d driver) remove(ctx context.Context, name string) error {
	return d.Call(ctx, "VolumeDriver.Remove", removeTimeout, driverRequest{Name: name}, &struct{}{})
}

func (d driver) unmount(ctx context.Context, name, holder string) error {
	return d.Call(ctx, "VolumeDriver.Unmount", removeTimeout, driverRequest{Name: name, ID: holder}, &struct{}{})
}

func (d driver) mount(ctx context.Context, name, holder string) (path string, err error) {
	var answer struct{ Mountpoint string }
	err = d.Call(ctx, "VolumeDriver.Mount", createTimeout, driverRequest{Name: name, ID: holder}, &answer)
	if err == nil && !validMountpoint(answer.Mountpoint) {
		_ = d.unmount(ctx, name, holder)
		return "", pluginclient.Refused("VolumeDriver.Mount: the plugin returned no valid mount point")
	}
	return answer.Mountpoint, err
}

// validMountpoint reports whether path can be mounted into a container as a volume.
func validMountpoint(path string) bool {
	return filepath.IsAbs(path) && filepath.Clean(path) != "/" && !strings.ContainsRune(path, 0)
}

// get returns a volume, or nil if the plugin answers with an error. The protocol does not distinguish a
// missing volume from other errors.
func (d driver) get(ctx context.Context, name string) (*pluginVolume, error) {
	var answer struct{ Volume *pluginVolume }
	err := d.Call(ctx, "VolumeDriver.Get", queryTimeout, driverRequest{Name: name}, &answer)
	if !answered(err) {
		return nil, err
	}
	if err != nil || answer.Volume == nil {
		return nil, nil
	}
	if answer.Volume.Mountpoint == "" { // older plugins report it only through Path; others return "" again
		var at struct{ Mountpoint string }
		if err := d.Call(ctx, "VolumeDriver.Path", queryTimeout, driverRequest{Name: name}, &at); err == nil {
			answer.Volume.Mountpoint = at.Mountpoint
		}
	}
	answer.Volume.Mountpoint = d.onHost(answer.Volume.Mountpoint)
	return answer.Volume, nil
}

// onHost returns the host's path of a mount point, to be shown to clients.
func (d driver) onHost(path string) string {
	if d.Managed == nil {
		return path
	}
	subpath, err := d.Managed.Subpath(path)
	if err != nil {
		return ""
	}
	return filepath.Join(d.Managed.HostMount, subpath)
}

// has reports whether the plugin has a volume. Get also fails while the plugin's storage does, so List must
// confirm that the volume is missing.
func (d driver) has(ctx context.Context, name string) (bool, error) {
	if v, err := d.get(ctx, name); err != nil || v != nil {
		return v != nil, err
	}
	all, err := d.list(ctx)
	if err != nil { // not wrapped: as a pluginclient.Refused it would make even a forced removal fail
		return false, errs.Unavailablef("plugin %q cannot tell whether it has the volume: %v", d.Name, err)
	}
	_, listed := all[name]
	return listed, nil
}

// list returns the plugin's volumes by name.
func (d driver) list(ctx context.Context) (map[string]pluginVolume, error) {
	var answer struct{ Volumes []*pluginVolume }
	if err := d.Call(ctx, "VolumeDriver.List", queryTimeout, struct{}{}, &answer); err != nil {
		return nil, err
	}
	all := map[string]pluginVolume{}
	for _, v := range answer.Volumes {
		if v != nil && checkPluginVolumeName(v.Name) == nil {
			v.Mountpoint = d.onHost(v.Mountpoint)
			all[v.Name] = *v
		}
	}
	return all, nil
}

// scope returns "global" if hosts share the plugin's volumes. Plugins need not implement the call.
func (d driver) scope(ctx context.Context) string {
	var answer struct{ Capabilities struct{ Scope string } }
	err := d.Call(ctx, "VolumeDriver.Capabilities", queryTimeout, struct{}{}, &answer)
	if err == nil && strings.EqualFold(answer.Capabilities.Scope, scopeGlobal) {
		return scopeGlobal
	}
	return scopeLocal
}

const (
	scopeLocal  = "local"
	scopeGlobal = "global"
)

// answered reports whether the plugin responded to a call that returned err.
func answered(err error) bool {
	refused := pluginclient.Refused("")
	return err == nil || errors.As(err, &refused)
}
