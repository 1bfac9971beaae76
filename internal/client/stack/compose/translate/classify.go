package translate

import (
	"path/filepath"
	"regexp"
	"slices"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
)

// maxWritable is the size up to which a writable path can pass for configuration.
const maxWritable = 10_000_000

// These match the paths, on either side of a mount, that are usual for data and for configuration. Many images keep
// their databases in /config.
var (
	dataPath = regexp.MustCompile(`(?i)(data|[/._-](db|databases?|storage|uploads?|media|backups?|state|library|attachments|downloads|` +
		`wp-content|letsencrypt|acme|acme\.json))$|^/var/(lib|opt)/[^/]+$|^/config$|^/bitnami/[^/]+$`)
	configPath = regexp.MustCompile(`(?i)/etc/|\.d$|[/._-](conf|configs?|certs?|ssl|tls|secrets|keys|provisioning|scripts|templates|dist|build)$`)
	initPath   = regexp.MustCompile(`^/docker-entrypoint`)
)

// named reports whether the name of a path, or the target of one of its writable mounts, matches a pattern.
func (p *hostPath) named(pattern *regexp.Regexp) bool {
	return pattern.MatchString(p.Name) || slices.ContainsFunc(p.uses, func(u use) bool { return !u.ReadOnly && pattern.MatchString(u.Target) })
}

// generated reports whether only services that end write to a path, and another one mounts it read-only.
func (p *hostPath) generated() bool {
	return slices.ContainsFunc(p.uses, func(u use) bool { return u.ReadOnly }) &&
		!slices.ContainsFunc(p.uses, func(u use) bool { return !u.ReadOnly && !u.service.OneShot && !compose.Job(&u.service.Spec) })
}

// classify returns what a new path becomes, or else why that is unclear. inner has the mounted paths inside it.
func classify(p *hostPath, inner []*hostPath) (_ compose.PathMode, doubt string) {
	switch c := p.content; {
	case !p.OfProject() && c.Kind != survey.Missing:
		return "", "this computer has it, and no node does"
	case !p.OfProject() && (!p.Create || filepath.Ext(p.Name) == ".sock" || survey.FileName(p.Name)):
		return "", "no node has it"
	case !p.OfProject() && p.writable():
		return compose.OnNode, ""
	case c.Kind == survey.Special:
		return "", "it is a socket or a device, which cannot be uploaded"
	case c.Kind == survey.Missing && (!p.Create || survey.FileName(p.Name) && survey.FileName(p.uses[0].Target)):
		return "", "it does not exist; create it, or correct the path"
	case c.Kind == survey.File:
		return classifyFile(p)
	}
	return classifyFolder(p, inner)
}

func classifyFile(p *hostPath) (_ compose.PathMode, doubt string) {
	switch c := p.content; {
	case c.Database != "" && c.Size > 0:
		return "", "it is a database"
	case !p.writable() || p.named(initPath):
	case c.Size > maxWritable:
		return "", "it is writable and has " + units.HumanSize(float64(c.Size))
	case !survey.DatabaseName(p.Name) && !p.named(dataPath) && (c.Size > 0 || c.Text):
	case c.Size == 0:
		return compose.AsSeed, ""
	default:
		return "", "it is writable, and its name suggests data"
	}
	return compose.AsFiles, ""
}

func classifyFolder(p *hostPath, inner []*hostPath) (_ compose.PathMode, doubt string) {
	c, writable := p.content, p.writable() && !p.named(initPath)
	data, config := p.named(dataPath), p.named(configPath)
	database := c.Database != "" || c.Unreadable != ""
	switch {
	case c.Files == 0 && writable && c.Tracked && len(c.Folders) > 0 && len(inner) == 0: // the program expects these folders
		return compose.AsSeed, ""
	case c.Files == 0 && (writable || slices.ContainsFunc(inner, (*hostPath).isVolume)):
		return compose.AsVolume, ""
	case c.Ignored && writable && (database || !config && (data || !c.Text)):
		return compose.AsVolume, ""
	case c.Database != "":
		return "", "it has a database (" + filepath.Base(c.Database) + ")"
	case c.Unreadable != "":
		return "", "you may not read " + c.Unreadable + ", which a container may have written"
	case !writable:
		return compose.AsFiles, ""
	case c.Size > maxWritable:
		return "", "it is writable and has " + units.HumanSize(float64(c.Size))
	case c.Ignored:
		return "", "it looks like configuration, but is writable and ignored by git"
	case p.generated():
		return "", "a one-shot service writes to it, and another service reads it"
	case data && c.Tracked && !config:
		return compose.AsSeed, ""
	case data:
		return "", "it has files, is writable, and its name or target suggests data"
	case c.Tracked || config || c.Text:
		return compose.AsFiles, ""
	}
	return "", "it is writable, and has files that git does not track"
}
