package implied

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/folder"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// dataPath is a folder or file of the containers that is kept in a volume.
type dataPath struct {
	path   string
	isFile bool
	// isShared means that it is known to have SQLite files or uploads, which several processes can write to.
	isShared bool
}

// sqliteURL matches the address of a SQLite file with an absolute path.
var sqliteURL = regexp.MustCompile(`^(?:file:|sqlite3?:(?:///)?)(/[^/?][^?]*)`)

// findData collects the paths that the Dockerfile, the files of other platforms and the frameworks keep data in.
func (r *reader) findData() {
	for _, dir := range r.image.volumes {
		r.keep(dataPath{path: dir}, "")
	}

	mounts, _ := r.otherPlatforms()
	for _, m := range mounts {
		r.keep(dataPath{path: m.path}, m.file+" mounts it")
	}

	if m := sqliteURL.FindStringSubmatch(r.image.env[databaseURL]); m != nil && r.env[databaseURL] == "" && !slices.Contains(r.Stored, databaseURL) {
		r.keep(dataPath{path: m[1], isFile: true, isShared: true}, r.dockerfile+" names it in "+databaseURL)
	}

	for _, f := range r.frameworks {
		for _, d := range f.Data {
			r.keepOfFramework(f, d)
		}
	}
}

func (r *reader) keepOfFramework(f framework.Found, d framework.Data) {
	target := path.Join(r.image.app, d.Path)
	switch {
	case slices.ContainsFunc(d.Unless, r.isSet):
		return
	case r.image.app == "":
		r.note("%s keeps data in %s, but %s does not say where the project is: add WORKDIR, so that it gets a volume", f.Name, d.Path, r.dockerfile)
		return
	case d.Uploads && r.replicas(web) > 1 && !r.runsWithVolume(target):
		r.note("%s may store uploads in %s, which each deploy discards, since the site has several replicas: store them elsewhere, "+
			"as in S3, or scale the site to 1 and deploy again", f.Name, target)
		return
	}

	if d.File {
		r.out.DataFiles = append(r.out.DataFiles, d.Path)
		if added := r.env[databaseURL]; strings.Contains(added, "@") {
			r.note("%s does not read %s, so it does not use the added database: change its settings", f.Name, databaseURL)
		}
	}

	r.keep(dataPath{path: target, isFile: d.File, isShared: true}, "this is "+f.Name+", since "+f.Evidence)
}

// runsWithVolume reports whether the site of the live revision has a volume at a path.
func (r *reader) runsWithVolume(target string) bool {
	deployed := r.Running.Service(web)

	return deployed != nil && slices.ContainsFunc(cluster.MountsOf(&deployed.Spec), func(m mount.Mount) bool { return m.Target == target })
}

// keep adds a path unless it is temporary or kept already. If there is a reason, it tells the user of a new volume.
func (r *reader) keep(d dataPath, reason string) {
	if !path.IsAbs(d.path) {
		return
	}
	d.path = path.Clean(d.path)

	isTemporary := slices.Contains([]string{"/", "/tmp", "/var/tmp", "/run", "/var/run"}, d.path)
	covering := slices.IndexFunc(r.data, func(other dataPath) bool {
		inOther := reason != "" && cluster.Within(d.path, other.path) // the Dockerfile's own volumes may be nested
		return inOther || cluster.VolumeNameOf(other.path) == cluster.VolumeNameOf(d.path)
	})
	if covering >= 0 {
		r.data[covering].isShared = r.data[covering].isShared || d.isShared
		return
	}

	mounted, _ := r.override.targets(web)
	isOverridden := reason != "" && slices.ContainsFunc(mounted, func(dir string) bool { return cluster.Within(d.path, dir) })
	if isTemporary || isOverridden || strings.Contains(d.path, ":") || d.isFile && !labels.Linkable(d.path) {
		return
	}

	r.data = append(r.data, d)
	if _, target, _ := d.mount(); reason != "" && !r.runsWithVolume(target) {
		r.note("%s is kept in the volume %s: %s", d.path, compose.Scoped(r.Stack, cluster.VolumeNameOf(d.path)), reason)
	}
}

// mount returns the volume of a path, where it is mounted, and for a file its entry of the label skep.link.
func (d dataPath) mount() (volume, target, link string) {
	if d.isFile {
		return cluster.KeptFile(d.path)
	}

	return cluster.VolumeNameOf(d.path), d.path, ""
}

// targets returns the paths at which compose.skep.yaml mounts something into a service, and those of them that are volumes.
func (o override) targets(service string) (all, volumes []string) {
	for _, entry := range o.Services[service].Volumes {
		var source, target string
		switch v := entry.(type) {
		case string:
			parts := strings.Split(v, ":")
			if target = parts[0]; len(parts) > 1 {
				source, target = parts[0], parts[1]
			}
		case map[string]any:
			source, _ = v["source"].(string)
			target, _ = v["target"].(string)
		}

		if !path.IsAbs(target) {
			continue
		}
		all = append(all, target)
		if isHostPath := strings.Contains(source, "/") || strings.HasPrefix(source, "."); !isHostPath {
			volumes = append(volumes, target)
		}
	}

	return all, volumes
}

// ownVolumes returns the sorted paths at which the user's files give a volume to the services that are built.
func (r *reader) ownVolumes() (paths []string) {
	for name, s := range r.override.Services {
		if _, volumes := r.override.targets(name); s.Image == "" {
			paths = append(paths, volumes...)
		}
	}

	mounts, _ := r.otherPlatforms()
	for _, m := range mounts {
		paths = append(paths, m.path)
	}

	slices.Sort(paths)
	return slices.Compact(paths)
}

// foreignMount is a volume in the file of another platform.
type foreignMount struct{ file, path string }

// otherPlatforms returns the volumes and the port in the files of Fly.io and Kamal.
func (r *reader) otherPlatforms() (mounts []foreignMount, port uint32) {
	const flyFile, kamalFile = "fly.toml", "config/deploy.yml"
	type flyService struct {
		Port any `toml:"internal_port"` // a number, or one in quotes
	}
	var fly struct {
		Mounts      any        // a table, or a list of them
		HTTPService flyService `toml:"http_service"`
		Services    []flyService
	}
	var kamal struct {
		Volumes []string
		Proxy   any // may be false
	}

	files := folder.New(r.Dir)
	files.TOML(flyFile, &fly)
	files.YAML(kamalFile, &kamal)
	if err := files.Err(); err != nil {
		r.note("A file is skipped, with the volumes and the port that it may name: %v", err)
	}

	tables, _ := fly.Mounts.([]any)
	for _, entry := range append(tables, fly.Mounts) {
		table, _ := entry.(map[string]any)
		if destination, _ := table["destination"].(string); destination != "" {
			mounts = append(mounts, foreignMount{flyFile, destination})
		}
	}

	for _, volume := range kamal.Volumes {
		parts := strings.Split(volume, ":")
		if isWritableFolder := len(parts) > 1 && path.Ext(parts[1]) == "" && !slices.Contains(parts[2:], "ro"); isWritableFolder {
			mounts = append(mounts, foreignMount{kamalFile, parts[1]})
		}
	}

	proxy, _ := kamal.Proxy.(map[string]any)
	ports := []any{fly.HTTPService.Port}
	for _, s := range fly.Services {
		ports = append(ports, s.Port)
	}

	for _, value := range append(ports, proxy["app_port"]) {
		if number, err := strconv.ParseUint(fmt.Sprint(value), 10, 16); err == nil {
			return mounts, uint32(number)
		}
	}

	return mounts, 0
}
