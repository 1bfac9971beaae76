package spec

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// Mounts parses -v, --mount and --tmpfs.
func Mounts(hc *container.HostConfig) ([]record.Mount, error) {
	var list []record.Mount
	for _, b := range hc.Binds {
		m, err := parseBind(b, hc.VolumeDriver)
		if err != nil {
			return nil, err
		}
		list = append(list, m)
	}
	for _, m := range hc.Mounts {
		p, err := fromMount(m)
		if err != nil {
			return nil, err
		}
		list = append(list, p)
	}
	for dst, opts := range hc.Tmpfs {
		if !path.IsAbs(dst) {
			return nil, errs.Invalidf("invalid mount path: '%s' mount path must be absolute", dst)
		}
		if path.Clean(dst) == "/" {
			return nil, errs.Invalidf("invalid specification: destination can't be '/'")
		}
		var o [][]string
		for _, opt := range strings.Split(opts, ",") {
			if opt != "" {
				o = append(o, []string{opt})
			}
		}
		dst = path.Clean(dst)
		spec := mount.Mount{Type: mount.TypeTmpfs, Target: dst, TmpfsOptions: &mount.TmpfsOptions{Options: o}}
		list = append(list, record.Mount{Spec: spec, MountPoint: container.MountPoint{Type: mount.TypeTmpfs, Destination: dst, RW: true}})
	}
	return list, nil
}

// modes are the options after a mount's target in -v, by their kinds. A mount has one of each kind.
var modes = map[string]string{
	"rw": "access", "ro": "access", "z": "label", "Z": "label", "nocopy": "copy",
	"consistent": "consistency", "cached": "consistency", "delegated": "consistency",
}

// parseMode returns the options of a mode by their kinds. ok is false for an invalid mode.
func parseMode(mode string) (options map[string]string, ok bool) {
	options = map[string]string{}
	for _, word := range strings.Split(mode, ",") {
		kind := modes[word]
		if slices.Contains(mount.Propagations, mount.Propagation(word)) {
			kind = "propagation"
		}
		if kind == "" || options[kind] != "" {
			return options, mode == "" // an unknown or repeated option; the empty mode also ends here
		}
		options[kind] = word
	}
	return options, true
}

// parseBind parses -v [source:]target[:mode]. driver is the driver of volumes.
func parseBind(b, driver string) (record.Mount, error) {
	bad := errs.Invalidf("invalid volume specification: '%s'", b)
	parts := strings.Split(b, ":")
	if parts[0] == "" || len(parts) > 3 {
		return record.Mount{}, bad
	}
	spec, mode := mount.Mount{Target: parts[0]}, ""
	if len(parts) > 1 {
		if _, isMode := parseMode(parts[1]); isMode && len(parts) == 2 { // target:mode needs a source
			return record.Mount{}, bad
		}
		spec.Source, spec.Target, mode = parts[0], parts[1], strings.Join(parts[2:], "")
	}
	options, ok := parseMode(mode)
	spec.ReadOnly = options["access"] == "ro"
	if path.IsAbs(spec.Source) {
		spec.Type, spec.BindOptions = mount.TypeBind, &mount.BindOptions{CreateMountpoint: true, Propagation: mount.Propagation(options["propagation"])}
		ok = ok && options["copy"] == ""
	} else {
		spec.Type, spec.VolumeOptions = mount.TypeVolume, &mount.VolumeOptions{NoCopy: options["copy"] != ""}
		ok = ok && options["propagation"] == ""
		if driver != "" {
			spec.VolumeOptions.DriverConfig = &mount.Driver{Name: driver}
		}
	}
	if !ok {
		return record.Mount{}, errs.Invalidf("invalid mode: %s", mode)
	}
	m, err := fromMount(spec)
	if err != nil {
		return m, errs.Invalidf("%s: %s", bad, err)
	}
	m.Mode = mode
	return m, nil
}

// fromMount parses a --mount.
func fromMount(m mount.Mount) (record.Mount, error) {
	if m.Type == mount.TypeCluster || m.Type == mount.TypeNamedPipe {
		return record.Mount{}, errs.NotImplementedf("mounts of type %q are not built yet", m.Type)
	}
	if problem := mountProblem(m); problem != "" {
		return record.Mount{}, errs.Invalidf("invalid mount config for type %q: %s", m.Type, problem)
	}
	m.Target = path.Clean(m.Target)
	r := record.Mount{Spec: m, MountPoint: container.MountPoint{Type: m.Type, Destination: m.Target, RW: !m.ReadOnly}}
	switch m.Type {
	case mount.TypeBind:
		r.Source, r.Propagation = path.Clean(m.Source), mount.PropagationRPrivate
		if o := m.BindOptions; o != nil && o.Propagation != "" {
			r.Propagation = o.Propagation
		}
	case mount.TypeVolume:
		r.Name, r.Anonymous = m.Source, m.Source == ""
	case mount.TypeImage:
		r.Name, r.RW, r.Propagation = m.Source, false, mount.PropagationRPrivate
	}
	return r, nil
}

// mountProblem returns Docker's error text for an invalid mount, or "".
func mountProblem(m mount.Mount) string {
	for _, o := range []struct {
		name string
		of   mount.Type
		set  bool
	}{
		{"BindOptions", mount.TypeBind, m.BindOptions != nil},
		{"VolumeOptions", mount.TypeVolume, m.VolumeOptions != nil},
		{"ImageOptions", mount.TypeImage, m.ImageOptions != nil},
		{"TmpfsOptions", mount.TypeTmpfs, m.TmpfsOptions != nil},
		{"ClusterOptions", mount.TypeCluster, m.ClusterOptions != nil},
	} {
		if o.set && o.of != m.Type {
			return "field " + o.name + " must not be specified"
		}
	}
	switch {
	case m.Target == "":
		return "field Target must not be empty"
	case path.Clean(m.Target) == "/":
		return "invalid specification: destination can't be '/'"
	case !path.IsAbs(m.Target):
		return fmt.Sprintf("invalid mount path: '%s' mount path must be absolute", m.Target)
	case m.Source == "" && (m.Type == mount.TypeBind || m.Type == mount.TypeImage):
		return "field Source must not be empty"
	}
	switch m.Type {
	case mount.TypeBind:
		return bindProblem(m)
	case mount.TypeVolume, mount.TypeImage:
		if subpath := Subpath(record.Mount{Spec: m}); subpath != "" && m.Source == "" {
			return "must not set Subpath when using anonymous volumes"
		} else if subpath != "" && !filepath.IsLocal(subpath) {
			return "subpath must be a relative path within the volume"
		}
	case mount.TypeTmpfs:
		if m.Source != "" {
			return "field Source must not be specified"
		}
		if o := m.TmpfsOptions; o != nil {
			for _, opt := range o.Options {
				if len(opt) != 1 || opt[0] != "exec" && opt[0] != "noexec" {
					return "invalid option: " + strings.Join(opt, "=")
				}
			}
		}
	default:
		return "mount type unknown"
	}
	return ""
}

// bindProblem is the part of mountProblem for the type bind.
func bindProblem(m mount.Mount) string {
	o := m.BindOptions
	if o == nil {
		o = &mount.BindOptions{}
	}
	switch {
	case o.Propagation != "" && !slices.Contains(mount.Propagations, o.Propagation):
		return "invalid propagation mode: " + string(o.Propagation)
	case o.ReadOnlyForceRecursive && (o.ReadOnlyNonRecursive || o.NonRecursive || !m.ReadOnly):
		return "ReadOnlyForceRecursive needs a read-only, recursive mount"
	case !path.IsAbs(m.Source):
		return fmt.Sprintf("invalid mount path: '%s' mount path must be absolute", m.Source)
	case !o.CreateMountpoint:
		if _, err := os.Stat(m.Source); err != nil {
			return "bind source path does not exist: " + m.Source
		}
	}
	return ""
}

// Subpath returns the part of a volume or image that is mounted, or "" for all of it.
func Subpath(m record.Mount) string {
	switch {
	case m.Spec.VolumeOptions != nil:
		return m.Spec.VolumeOptions.Subpath
	case m.Spec.ImageOptions != nil:
		return m.Spec.ImageOptions.Subpath
	}
	return ""
}

// VolumeMount returns a mount of a volume at dst. Without a name, the volume is anonymous.
func VolumeMount(name, dst string, readonly bool, spec mount.Mount) record.Mount {
	return record.Mount{Spec: spec, Anonymous: name == "", MountPoint: container.MountPoint{
		Type: mount.TypeVolume, Name: name, Destination: dst, RW: !readonly,
	}}
}

// Bind returns the OCI mount for a source on the host.
func (d Daemon) Bind(m record.Mount) (specs.Mount, error) {
	opts := []string{"rbind"}
	prop := m.Propagation
	if prop == "" {
		prop = mount.PropagationRPrivate
	}
	if o := m.Spec.BindOptions; o != nil && o.NonRecursive {
		opts[0] = "bind"
	}
	opts = append(opts, string(prop))
	access, err := d.access(m)
	return specs.Mount{Destination: m.Destination, Type: "bind", Source: m.Source, Options: append(opts, access)}, err
}

// access returns a mount's option for write access. A read-only mount includes all mounts below it, unless
// its options say otherwise.
func (d Daemon) access(m record.Mount) (string, error) {
	o := m.Spec.BindOptions
	switch {
	case m.RW:
		return "rw", nil
	case o != nil && o.ReadOnlyNonRecursive:
		return "ro", nil
	case d.Host.RecursiveReadOnly:
		return "rro", nil
	case o != nil && o.ReadOnlyForceRecursive:
		return "", errs.NotImplementedf("mount %s: this kernel cannot make a tree of mounts read-only (Linux has it from 5.12 on)", m.Destination)
	}
	return "ro", nil
}

// Tmpfs returns the OCI mount for a tmpfs.
func Tmpfs(m record.Mount) specs.Mount {
	opts := []string{"noexec", "nosuid", "nodev"}
	if o := m.Spec.TmpfsOptions; o != nil {
		if o.SizeBytes > 0 {
			opts = append(opts, "size="+strconv.FormatInt(o.SizeBytes, 10))
		}
		if o.Mode != 0 {
			opts = append(opts, fmt.Sprintf("mode=%o", o.Mode))
		}
		for _, kv := range o.Options {
			opts = append(opts, strings.Join(kv, "="))
		}
	}
	if !m.RW {
		opts = append(opts, "ro")
	}
	return specs.Mount{Destination: m.Destination, Type: "tmpfs", Source: "tmpfs", Options: opts}
}
