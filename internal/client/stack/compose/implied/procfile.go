package implied

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
)

const maxProcesses = 50

// The processes of a Procfile that have a meaning.
const web, release = "web", "release"

// process is a line of a Procfile. If command is empty, the image's runs.
type process struct{ name, command string }

var (
	processLine = regexp.MustCompile(`^([a-zA-Z0-9][\w-]*)\s*:\s*(.+)$`)
	// procfileRunner matches a command that runs a whole Procfile.
	procfileRunner = regexp.MustCompile(`\b(foreman|honcho|overmind|hivemind|goreman|forego|nf start|Procfile)\b`)
	// plainCommand matches a line that needs no shell, and shellBuiltin one that needs it although it looks plain.
	plainCommand = regexp.MustCompile(`^[\w./-]+( +[\w@%+=:,./-]+)*$`)
	shellBuiltin = regexp.MustCompile(`^(cd|exec|export|source|\.|true|exit|echo|eval|set|time)( |$)`)
	// runsArguments matches a script that runs its arguments as a command.
	runsArguments = regexp.MustCompile(`(?m)(^|\bexec|&&|;)\s*((\S*/)?(gosu|su-exec|setpriv|runuser|chroot|tini|dumb-init|env|bundle)\s.*)?"?\$\{?[@*]`)
	initProgram   = regexp.MustCompile(`^(tini|tini-static|dumb-init|init|catatonit)$`)
)

func (r *reader) has(name string) bool {
	return slices.ContainsFunc(r.processes, func(p process) bool { return p.name == name })
}

func (r *reader) readProcfile() (err error) {
	file := r.files.First("Procfile", "procfile", "Procfile.txt", "procfile.txt", "ProcFile", "PROCFILE")
	if file == "" {
		return nil
	}

	isSplit := r.Running.Stack != nil && slices.ContainsFunc(r.Running.Stack.Services, func(s compose.Service) bool {
		return s.Built && s.Name != web
	})
	if procfileRunner.MatchString(strings.Join(r.image.words(), " ")) && !isSplit {
		r.note("%s makes no services, since the image's command runs it", file)
		return nil
	}

	r.out.From = append(r.out.From, filepath.Join(r.Dir, file))
	r.processes, err = processesOf(r.files.Text(file))
	if err != nil {
		return errs.Invalidf("%s: %v", file, err)
	}

	return r.files.Err()
}

func processesOf(procfile string) (all []process, _ error) {
	lines := strings.Split(procfile, "\n")
	for i := 0; i < len(lines); i++ {
		number, line := i+1, strings.TrimSpace(lines[i])
		if line == "" || line[0] == '#' {
			continue
		}

		var parts []string
		for strings.HasSuffix(line, `\`) && i+1 < len(lines) {
			i++
			parts, line = append(parts, strings.TrimSpace(strings.TrimSuffix(line, `\`))), strings.TrimSpace(lines[i])
		}

		m := processLine.FindStringSubmatch(strings.TrimSpace(strings.Join(append(parts, line), " ")))
		switch {
		case m == nil:
			return nil, errs.Invalidf("line %d must have the form NAME: COMMAND", number)
		case slices.ContainsFunc(all, func(p process) bool { return strings.EqualFold(p.name, m[1]) }):
			return nil, errs.Invalidf("line %d names %s a second time", number, m[1])
		case len(all) == maxProcesses:
			return nil, errs.Invalidf("it has more than %d processes", maxProcesses)
		}

		all = append(all, process{strings.ToLower(m[1]), m[2]})
	}

	return all, nil
}

// startsAsWorker reports whether a line other than web and release gets a replica. Procfiles also have lines for a person to
// run, such as console, so only these do: workers by name, lines that compose.skep.yaml configures, and those that run already.
func (r *reader) startsAsWorker(p process) bool {
	if p.name == web || p.name == release {
		return false
	}

	deployed, own := r.Running.Service(p.name), r.override.Services[p.name]

	return strings.Contains(p.name, "worker") || own.Deploy != nil || own.Scale != nil || deployed != nil && !deployed.StartsStopped
}

// completeProcesses adds the site and the framework's migration, and finds the lines that get no replicas.
func (r *reader) completeProcesses() {
	if r.out.Recipe != nil && len(r.processes) == 0 {
		r.addMigration()
	}

	// A Procfile without web describes no site, unless the image has a port or the Procfile has only a migration.
	onlyMigrates := !slices.ContainsFunc(r.processes, func(p process) bool { return p.name != release })
	if !r.has(web) && (len(r.image.ports) > 0 || onlyMigrates) {
		r.processes = slices.Insert(r.processes, 0, process{name: web})
	}

	// Without a site or a worker by name, the other lines are all that the project is for.
	hasMain := r.has(web) || slices.ContainsFunc(r.processes, func(p process) bool { return strings.Contains(p.name, "worker") })
	for _, p := range r.processes {
		r.out.Services = append(r.out.Services, p.name)
		deployed := r.Running.Service(p.name)
		if p.name == web || p.name == release || r.startsAsWorker(p) || !hasMain && deployed == nil {
			continue
		}

		r.out.Stopped = append(r.out.Stopped, p.name)
		if r.replicas(p.name) == 0 {
			r.note("The Procfile's line %s gets no replicas. To start it: skep service scale %s=1", p.name, compose.ServiceName(r.Stack, p.name))
		}
	}
}

// addMigration runs the framework's migration as the process release, or says why there is none.
func (r *reader) addMigration() {
	if command := r.out.Recipe.Release; command != "" {
		r.note("  migration: %s", command)
		r.processes = []process{{release, command}}
		return
	}

	for _, f := range r.frameworks {
		if f.LacksMigrations {
			r.note("%s has no migrations in %s, so skep does not create its tables. Run '%s', and deploy again. "+
				"For another command, add a Procfile with the line 'release: COMMAND'.", f.Name, f.Migrations.Folder, f.Migrations.Generate)
		}
	}
}

// replicas returns the number that a service has now.
func (r *reader) replicas(name string) uint64 {
	for _, s := range r.Running.Services {
		if mode := s.Spec.Mode.Replicated; s.Spec.Name == compose.ServiceName(r.Stack, name) && mode != nil && mode.Replicas != nil {
			return *mode.Replicas
		}
	}

	return 0
}

// words returns the arguments that run a line. Entrypoints may look at them, as that of Rails does.
func (p process) words() []string {
	if plainCommand.MatchString(p.command) && !shellBuiltin.MatchString(p.command) {
		return strings.Fields(p.command)
	}

	return []string{"sh", "-c", p.command}
}

// hasInit reports whether the image's entrypoint is an init.
func (img *image) hasInit() bool {
	return len(img.entrypoint) > 0 && initProgram.MatchString(path.Base(img.entrypoint[0]))
}

// entrypointRunsCommand reports whether the image's entrypoint prepares something and then runs its arguments. Otherwise it
// is the application itself, which would take a line of the Procfile for its options. Those of base images are assumed to.
func (r *reader) entrypointRunsCommand() bool {
	words := r.image.entrypoint
	if len(words) == 0 {
		return true
	}

	last := words[len(words)-1]
	switch {
	case r.image.shellEntrypoint:
		return false
	case last == "--", initProgram.MatchString(path.Base(last)), last == "exec", path.Base(last) == "env":
		return true
	}

	// The script is often copied with the whole project, to a path that ends with its path there.
	candidates := []string{r.image.copied[last], r.image.copied[path.Base(last)]}
	for rest := path.Clean(last); rest != ""; _, rest, _ = strings.Cut(rest, "/") {
		candidates = append(candidates, rest)
	}

	script := r.files.First(slices.DeleteFunc(candidates, func(name string) bool { return !filepath.IsLocal(name) })...)
	if script != "" && strings.HasPrefix(r.files.Head(script), "#!") {
		return runsArguments.MatchString(r.files.Text(script))
	}

	return strings.Contains(strings.ToLower(path.Base(last)), "entrypoint")
}
