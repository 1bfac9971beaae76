package recipe

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/errs"
)

// pythonCache keeps the downloads of pip and uv between builds.
const pythonCache = "--mount=type=cache,id=python,target=/root/.cache \\\n    "

// djangoSettings wraps the project's settings. It changes only what they leave as it is for development.
const djangoSettings = `import os

from %s import *

if not globals().get("ALLOWED_HOSTS"):
    ALLOWED_HOSTS = ["*"]  # the gateway passes on only the stack's host names
    DEBUG = False
elif os.environ.get("SKEP_HOST"):
    ALLOWED_HOSTS = [*ALLOWED_HOSTS, os.environ["SKEP_HOST"]]

if str(globals().get("SECRET_KEY")).startswith("django-insecure"):
    SECRET_KEY = os.environ.get("SECRET_KEY", SECRET_KEY)

if "LOGGING" not in globals():
    LOGGING = {
        "version": 1,
        "disable_existing_loggers": False,
        "handlers": {"console": {"class": "logging.StreamHandler"}},
        "root": {"handlers": ["console"], "level": "WARNING"},
    }

if "django.contrib.staticfiles" in INSTALLED_APPS:
    STATIC_ROOT = globals().get("STATIC_ROOT") or "/app/staticfiles"
    if not any("whitenoise" in name for name in MIDDLEWARE):
        MIDDLEWARE = ["whitenoise.middleware.WhiteNoiseMiddleware", *MIDDLEWARE]`

var (
	localRequirement = regexp.MustCompile(`(?m)^\s*(-e\s+|--editable[= ]|-f\s+|--find-links[= ])?(\.|file:|\w[\w-]*/)|@\s*file:`)
	application      = regexp.MustCompile(`(?m)^(\w+)\s*(?::.*)?=\s*(?:\w+\.)?(?:FastAPI|Flask)\(|^(app|application)\s*(?::.*)?=\s*\w+\(`)
	factory          = regexp.MustCompile(`(?m)^def create_app\(`)
	modulePath       = regexp.MustCompile(`^[\w/]+\.py$`)
)

// applicationFiles has the patterns of the files that may create the application. Earlier groups have the more usual
// names. Within a group, no file is preferred.
var applicationFiles = []string{
	"wsgi.py asgi.py",
	"main.py",
	"app.py",
	"app/main.py src/main.py",
	"*/wsgi.py */asgi.py src/*/wsgi.py src/*/asgi.py",
	"*/main.py */app.py */__init__.py src/*/main.py src/*/app.py src/*/__init__.py",
	"*.py",
}

func writePython(g *generator) error {
	manifest, main, django := g.Pyproject(), g.mainFramework("python:"), g.Django()
	if main.Name != "" {
		g.explain(main.Name, "%s", main.Evidence)
	}

	command, err := g.pythonCommand(main, django)
	if err != nil {
		return err
	}

	required, _ := manifest.Tool.Poetry.Dependencies["python"].(string)
	tag, err := g.pythonTag(strings.TrimSpace(manifest.Project.RequiresPython + " " + required))
	if err != nil {
		return err
	}

	var needed []string
	if server, _, _ := strings.Cut(command, " "); server != "" {
		needed = append(needed, server)
	}
	hasStatic := slices.ContainsFunc(django.SettingsFiles, func(file string) bool { return strings.Contains(g.Text(file), "contrib.staticfiles") })
	if hasStatic {
		needed = append(needed, "whitenoise")
	}

	g.line("FROM python:%s", tag)
	g.line("RUN useradd --create-home --uid 1000 app && install -d -o app -g app /app && python -m venv /venv")
	g.line("WORKDIR /app")
	if err := g.installPythonPackages(manifest, needed); err != nil {
		return err
	}

	// Only the gateway and the stack reach the server, so it may believe their headers.
	g.line(`ENV PATH=/venv/bin:$PATH PYTHONPATH=/app:/app/src:/skep PYTHONUNBUFFERED=1 FORWARDED_ALLOW_IPS="*"`)
	g.line("USER app")
	if django.Settings != "" {
		g.prepareDjango(django, hasStatic)
	}
	g.serve(8000, command)

	return nil
}

// pythonCommand returns the command of the server, or "" if a Procfile decides.
func (g *generator) pythonCommand(main framework.Found, django framework.Django) (string, error) {
	const advice = "add a Procfile with a line 'web: COMMAND'"

	switch {
	case !g.needsCommand():
		return "", nil
	case django.WSGI != "":
		return "gunicorn " + django.WSGI + " --bind 0.0.0.0:$PORT --threads 4", nil
	case main.Start == "":
		return "", errs.Invalidf("%s has none of Django with its wsgi.py, FastAPI and Flask: %s", g.First("requirements.txt", "pyproject.toml"), advice)
	}

	for _, group := range applicationFiles {
		var files, apps []string
		for pattern := range strings.FieldsSeq(group) {
			for _, file := range g.Glob(pattern) {
				if app := g.applicationIn(file, main.Name == "Flask"); app != "" {
					files, apps = append(files, file), append(apps, app)
				}
			}
		}

		if len(apps) > 1 {
			return "", errs.Invalidf("%s each have an application, so it is not clear which is the site: %s", strings.Join(files, " and "), advice)
		}
		if len(apps) == 1 {
			g.explain("application "+apps[0], "it is in %s", files[0])
			return strings.Replace(main.Start, "$APP", "'"+apps[0]+"'", 1), nil
		}
	}

	return "", errs.Invalidf("%s, but no file such as main.py or app.py creates the application: %s", main.Evidence, advice)
}

// applicationIn returns the application of a file as MODULE:NAME, or "".
func (g *generator) applicationIn(file string, mayBeFactory bool) string {
	if !modulePath.MatchString(file) || strings.HasPrefix(file, "test") {
		return ""
	}

	module := strings.TrimSuffix(strings.TrimSuffix(file, ".py"), "/__init__")
	if !g.Has("src/__init__.py") {
		module = strings.TrimPrefix(module, "src/")
	}
	module = strings.ReplaceAll(module, "/", ".")

	if m := application.FindStringSubmatch(g.Text(file)); m != nil {
		return module + ":" + m[1] + m[2]
	}
	if mayBeFactory && factory.MatchString(g.Text(file)) {
		return module + ":create_app()"
	}

	return ""
}

// installPythonPackages writes the steps up to the copy of the project. needed are packages that the project may lack.
func (g *generator) installPythonPackages(manifest framework.Pyproject, needed []string) error {
	const pip, exported = "/venv/bin/pip install", "/tmp/requirements.txt"

	var tools, install string
	files, isLocal := []string{"pyproject.toml"}, false
	switch lock := g.First("uv.lock", "poetry.lock", "requirements.txt", "pyproject.toml"); {
	case lock == "uv.lock" && g.Has("poetry.lock"):
		return errs.Invalidf("the folder has uv.lock and poetry.lock, so it is not clear which is current: remove the other")
	case lock == "uv.lock":
		g.explain("uv", "there is %s", lock)
		tools, files, isLocal = "uv", append(files, lock), manifest.Tool.UV.Workspace != nil || strings.Contains(fmt.Sprint(manifest.Tool.UV.Sources), "path:")
		install = "uv export --quiet --frozen --no-dev --no-emit-project --python /venv -o " + exported + " && uv pip install --python /venv -r " + exported
	case lock == "poetry.lock":
		g.explain("Poetry", "there is %s", lock)
		tools, files, isLocal = "poetry poetry-plugin-export", append(files, lock), strings.Contains(fmt.Sprint(manifest.Tool.Poetry), "path:")
		install = "poetry export --without-hashes -o " + exported + " && " + pip + " -r " + exported
	case lock == "requirements.txt":
		g.explain("pip", "there is %s", lock)
		files, install = g.Requirements(), pip+" -r requirements.txt"
		isLocal = slices.ContainsFunc(files, func(file string) bool { return localRequirement.MatchString(g.Text(file)) })
	case len(manifest.Tool.Poetry.Dependencies) > 0:
		return errs.Invalidf("pyproject.toml is for Poetry, but there is no poetry.lock: run 'poetry lock', and commit that file")
	default:
		g.explain("uv", "there is no lock file, so versions may change with each installation")
		tools, install = "uv", "uv pip install --python /venv -r pyproject.toml"
	}

	if tools != "" {
		g.line("ENV UV_LINK_MODE=copy")
		g.line("RUN %spip install %s", pythonCache, tools)
	}

	if isLocal {
		g.line("COPY --chown=app:app . .")
	} else {
		for _, file := range files {
			g.line("COPY %s %[1]s", file)
		}
	}

	if needed = slices.DeleteFunc(needed, func(name string) bool { return g.Depends("python:" + name) }); len(needed) > 0 {
		install += " && " + pip + " " + strings.Join(needed, " ")
	}
	g.line("RUN %s%s%s", pythonCache, g.secretsIn(files[0]), install)

	if !isLocal {
		g.line("COPY --chown=app:app . .")
	}
	if len(manifest.Project.Scripts) > 0 && !g.needsCommand() { // a Procfile may run them
		g.line("RUN %s%s --no-deps --editable .", pythonCache, pip)
	}

	return nil
}

// prepareDjango writes the settings for production, and collects the static files.
func (g *generator) prepareDjango(django framework.Django, hasStatic bool) {
	g.line("COPY <<'END' /skep/skep_settings.py\n"+djangoSettings+"\nEND", django.Settings)
	g.line("ENV DJANGO_SETTINGS_MODULE=skep_settings")
	if django.Dir != "." {
		g.line("WORKDIR %s", path.Join("/app", django.Dir))
	}

	g.createUploads()
	if hasStatic {
		g.build("", "python manage.py collectstatic --noinput", nil)
	}
}
