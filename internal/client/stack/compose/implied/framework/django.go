package framework

import (
	"path"
	"regexp"
	"strings"
)

// Django is the layout of a Django project. It is zero if there is no manage.py that names the settings.
type Django struct {
	// Dir is the folder of manage.py.
	Dir string
	// Settings and WSGI are modules. WSGI is empty if the project has none.
	Settings, WSGI string
	// SettingsFiles may not all exist.
	SettingsFiles []string
}

var (
	settingsModule = regexp.MustCompile(`DJANGO_SETTINGS_MODULE['"]\s*(?:,|\]\s*=)\s*['"]([\w.]+)['"]`)
	plainPath      = regexp.MustCompile(`^[\w./-]+$`)
)

// Django returns the layout. manage.py may be in the project's folder, or in exactly one below it.
func (p *Project) Django() (d Django) {
	manage := "manage.py"
	if !p.Has(manage) {
		if !p.Depends("python:django") {
			return d
		}

		below := p.Glob("*/manage.py")
		if len(below) != 1 || !plainPath.MatchString(below[0]) {
			return d
		}
		manage = below[0]
	}

	named := settingsModule.FindStringSubmatch(p.Text(manage))
	if named == nil {
		return d
	}
	d.Dir, d.Settings = path.Dir(manage), named[1]
	pathOf := func(module string) string { return path.Join(d.Dir, strings.ReplaceAll(module, ".", "/")) }

	// manage.py often names the settings for development, and wsgi.py those for production.
	top, _, _ := strings.Cut(d.Settings, ".")
	if file := pathOf(top+".wsgi") + ".py"; p.Has(file) {
		d.WSGI = top + ".wsgi"
		if named := settingsModule.FindStringSubmatch(p.Text(file)); named != nil {
			d.Settings = named[1]
		}
	}

	module := pathOf(d.Settings)
	d.SettingsFiles = []string{module + ".py", module + "/__init__.py"}
	for _, shared := range []string{"base.py", "common.py"} {
		d.SettingsFiles = append(d.SettingsFiles, path.Join(module, shared), path.Join(path.Dir(module), shared))
	}

	return d
}
