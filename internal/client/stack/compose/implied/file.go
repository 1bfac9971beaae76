package implied

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// defaultPort is where both the images of web servers and programs that read PORT listen.
const defaultPort = 80

// procfileGrace is how long a line of a Procfile has to stop. Such programs are written for Heroku, which gives that.
const procfileGrace = "30s"

// fields is a mapping of YAML.
type fields = map[string]any

// escape returns a text in which Compose replaces no variable.
func escape(text string) string { return strings.ReplaceAll(text, "$", "$$") }

// write returns the Compose file.
func (r *reader) write() ([]byte, error) {
	build := fields{"context": "."}
	if args := r.buildArgs(); len(args) > 0 {
		build["args"] = args
	}
	if r.out.Recipe != nil {
		build["dockerfile_inline"] = escape(r.out.Recipe.Dockerfile)
	} else if r.File != "" {
		build["dockerfile"] = r.File
	}

	services, volumes, settings := fields{}, fields{}, fields{}
	for _, p := range r.processes {
		s := r.service(p)
		s["build"], services[p.name] = build, s
	}
	for _, d := range r.data {
		name, _, _ := d.mount()
		volumes[name] = nil
	}
	if r.has(web) {
		settings["site"] = web
	}
	if len(r.generate) > 0 {
		settings["generate"] = r.generate
	}

	file := fields{"services": services, "volumes": volumes, compose.Extension: settings}
	maps.DeleteFunc(file, func(_ string, section any) bool { return len(section.(fields)) == 0 })

	return yaml.Marshal(file)
}

// service returns the fields of a process, except its build.
func (r *reader) service(p process) fields {
	s := fields{"env_file": []fields{{"path": ".env", "required": false}}}
	r.setCommand(s, p)

	env := maps.Clone(r.env)
	if p.name == web {
		port := strconv.Itoa(int(r.sitePort(p)))
		env["PORT"], s["expose"] = port, []string{port}
	}
	if len(env) > 0 {
		s["environment"] = env
	}

	after := fields{}
	for _, d := range r.override.databases() {
		after[d.service] = fields{"condition": "service_healthy"}
	}
	if p.name != release {
		s["restart"] = "unless-stopped"
		if p.command != "" {
			s["stop_grace_period"] = procfileGrace
		}
		if r.has(release) {
			after[release] = fields{"condition": "service_completed_successfully"}
		}
	}
	if len(after) > 0 {
		s["depends_on"] = after
	}

	deploy := fields{}
	if own := r.mountData(s, p); len(own) > 0 {
		deploy["labels"] = own
	}
	if slices.Contains(r.out.Stopped, p.name) {
		deploy["replicas"] = 0
	}
	if len(deploy) > 0 {
		s["deploy"] = deploy
	}

	return s
}

// setCommand makes a service run its line. It gets an init, since the kernel drops a stop signal for a first process that
// has no handler.
func (r *reader) setCommand(s fields, p process) {
	if p.command == "" {
		if r.out.Recipe != nil {
			s["init"] = true
		}
		return
	}

	var words []string
	for _, word := range p.words() {
		words = append(words, escape(word))
	}
	s["command"] = words

	staysBehindEntrypoint := r.entrypointRunsCommand()
	if !staysBehindEntrypoint {
		s["entrypoint"] = []string{"sh", "-c", escape(p.command)}
		delete(s, "command")
		r.note("The Procfile's lines replace the image's entrypoint, since that does not run its arguments as a command.")
	}
	if !staysBehindEntrypoint || !r.image.hasInit() {
		s["init"] = true
	}
}

// sitePort returns the port of the process web.
func (r *reader) sitePort(p process) uint32 {
	_, ofOtherPlatform := r.otherPlatforms()
	port := cmp.Or(r.image.port(p.command), ofOtherPlatform)

	if port == 0 && len(r.Override) == 0 && !r.HasPort {
		r.note("The Dockerfile names no port, so the site is expected at port 80, which is also in the variable PORT. "+
			"For another one, add EXPOSE, or run: skep stack set %s --http-service web:PORT", r.Stack)
	}

	return cmp.Or(port, defaultPort)
}

// mountData gives a service the volumes, and returns the labels that they need. The site, or else the first worker, has the backups.
func (r *reader) mountData(s fields, p process) map[string]string {
	if len(r.data) == 0 {
		return nil
	}

	var mounts, links []string
	for _, d := range r.data {
		volume, target, link := d.mount()
		mounts = append(mounts, escape(volume+":"+target))
		if link != "" {
			links = append(links, escape(link))
		}
	}
	s["volumes"] = mounts

	own := map[string]string{}
	if len(links) > 0 {
		own[labels.Link] = strings.Join(links, ",")
	}

	// The old task then serves until the new one does, and one-off commands get the data.
	hasUnknown := slices.ContainsFunc(r.data, func(d dataPath) bool { return !d.isShared }) || len(r.override.Services[p.name].Volumes) > 0
	if !hasUnknown {
		own[labels.ShareData] = "true"
	}

	first := slices.IndexFunc(r.processes, func(p process) bool { return p.name != release && !slices.Contains(r.out.Stopped, p.name) })
	if p.name == web || !r.has(web) && first >= 0 && p == r.processes[first] {
		own[labels.Backup] = "0 3 * * *"
	}

	return own
}
