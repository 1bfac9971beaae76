package reader

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/recipe"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// impliedProject is a project without a Compose file.
type impliedProject struct {
	implied.Project
	// withholdsDotEnv means that the services do not read .env. They then get the variables in fromDotEnv.
	withholdsDotEnv bool
	fromDotEnv      map[string]string
	excludes        func() []string
}

// imply returns src with the Compose file that follows from a folder, and with its compose.skep.yaml. file is the name of the
// Dockerfile or manifest that the user has chosen, or "", and further are Compose files that come after these.
func imply(p *Project, src compose.Source, dir, file string, further []string) (compose.Source, error) {
	first, overrides := filepath.Join(dir, cli.DefaultFileNames[0]), existing(dir, serverFileNames)
	overrides = overrides[:min(1, len(overrides))]
	p.discovered, p.implied = true, &impliedProject{}
	src.Files = slices.Concat([]string{first}, overrides, slices.DeleteFunc(slices.Clone(further), func(name string) bool {
		path, _ := filepath.Abs(name) // the working directory exists
		return slices.Contains(overrides, path)
	}))

	if src.NameOnly {
		src.Contents[first] = []byte("services: {}")
		return src, nil
	}

	in, err := impliedInput(p, src, dir, overrides)
	if err != nil {
		return src, err
	}

	in.File = file
	project, err := implied.Read(in)
	switch {
	case errors.Is(err, implied.ErrNoProject) && src.Cloned:
		return src, errors.New("the commit has no compose.yaml in this folder, no Dockerfile, and none of package.json, requirements.txt, " +
			"pyproject.toml, go.mod and index.html: add one, or name another folder or file with 'skep stack follow --path'")
	case errors.Is(err, implied.ErrNoProject):
		return src, errors.New("no compose.yaml in this folder or above it, no Dockerfile, and none of package.json, requirements.txt, " +
			"pyproject.toml, go.mod and index.html: specify a Compose file (with --compose-file)")
	case err != nil:
		return src, err
	}

	p.implied.Project, src.Contents[first] = *project, project.Text
	p.implied.excludes = sync.OnceValue(func() []string { return p.implied.excluded(dir, src.Cloned) })
	for _, text := range project.Notes {
		p.note("%s", text)
	}
	for name, reason := range project.Missing {
		obstacle := missingVariable(name)
		obstacle.Text += ": " + reason
		recordMissing(p, name, fmt.Errorf("%s. Store it with: skep stack set %s %s=VALUE", obstacle.Text, p.stored.target(in.Stack), name), obstacle)
	}

	return src, nil
}

// impliedInput collects what an implied file follows from, besides the folder.
func impliedInput(p *Project, src compose.Source, dir string, overrides []string) (in implied.Input, err error) {
	in = implied.Input{
		Dir: dir, Stack: cmp.Or(p.stack, src.Name, fallbackName(p, "", dir)),
		HasHost: src.Stored.Site.HostName+src.Stored.DefaultHost != "", HasPort: src.Stored.Site.Port != 0,
	}
	if src.Running != nil {
		in.Running = src.Running()
	}
	if len(overrides) > 0 {
		if in.Override, err = contentOf(src, overrides[0]); err != nil {
			return in, err
		}
	}

	stored, err := p.stored.variables(dir)
	if err != nil {
		return in, err
	}
	in.Stored = slices.AppendSeq(slices.Clone(p.removed), maps.Keys(stored))
	slices.Sort(in.Stored)
	in.Stored = slices.Compact(in.Stored)

	in.FromEnvFile, err = readDotEnv(p, in, stored)
	return in, err
}

// readDotEnv decides whether the services get .env, and returns the names of the variables that they get from it. Of a file
// that is for development, only those variables are sent that the stack runs with already.
func readDotEnv(p *Project, in implied.Input, stored types.Mapping) (sent []string, _ error) {
	file := filepath.Join(in.Dir, dotenv.DotEnv)
	if info, err := os.Stat(file); err != nil || info.IsDir() {
		return nil, nil
	}

	known := types.NewMapping(p.src.Environ).Merge(stored)
	if err := p.checkEnvFile(file, sizesOf(known)); err != nil {
		return nil, err
	}
	all, err := readVariables(known, []string{file})
	if err != nil {
		return nil, errs.Invalidf("%s", plain(err, types.ConfigDetails{}))
	}

	isIgnored := !p.src.Cloned && survey.IsIgnored(context.Background(), file)
	isForDevelopment := isIgnored || isHerokuApp(in.Dir)
	if !isForDevelopment || namesDotEnv(in.Override) {
		return slices.Collect(maps.Keys(all)), nil
	}

	var withheld []string
	p.implied.withholdsDotEnv, p.implied.fromDotEnv = true, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		switch _, isStored := stored[name]; {
		case isStored, strings.HasPrefix(name, "COMPOSE_"):
		case runsWithFromFile(in.Running, name):
			sent, p.implied.fromDotEnv[name] = append(sent, name), all[name]
		default:
			withheld = append(withheld, name)
		}
	}

	noteDotEnv(p, in.Stack, sent, withheld, isIgnored)

	return sent, nil
}

// isHerokuApp reports whether a folder has the files of Heroku. Its starters commit a .env with settings for
// development, which only 'heroku local' reads.
func isHerokuApp(dir string) bool {
	return len(existing(dir, []string{"Procfile", "app.json"})) == 2
}

// noteDotEnv names the variables of a .env for development. If git does not ignore the file, it is Heroku's.
func noteDotEnv(p *Project, stack string, sent, withheld []string, isIgnored bool) {
	kind, reason, effect := "is for 'heroku local'", "beside Procfile and app.json that file is for 'heroku local'", ""
	if isIgnored {
		kind, reason, effect = "git ignores", "git ignores that file", " After that, builds no longer get the file."
	}

	if sent != nil {
		p.note("The stack runs with these variables of .env, which %s: %s. They are sent until you remove them there, or store "+
			"them with 'skep stack set %s NAME=VALUE'.%s", kind, strings.Join(sent, ", "), stack, effect)
	}
	if withheld != nil {
		p.note("These variables of .env are not sent, because %s: %s. Store those that the server needs with "+
			"'skep stack set %s NAME=VALUE', or all with 'skep stack set %[3]s --env-file .env'.", reason, strings.Join(withheld, ", "), stack)
	}
}

// runsWithFromFile reports whether a service of the live revision has a variable from .env. The variables of the stack are not
// in a revision's specs, and those of Compose files are the service's own.
func runsWithFromFile(running compose.Running, name string) bool {
	return running.Stack != nil && slices.ContainsFunc(running.Stack.Services, func(s compose.Service) bool {
		has := slices.ContainsFunc(s.Spec.TaskTemplate.ContainerSpec.Env, func(entry string) bool { return strings.HasPrefix(entry, name+"=") })
		return s.Built && has && !slices.Contains(s.OwnVariables, name)
	})
}

// namesDotEnv reports whether a service of a Compose file asks for .env.
func namesDotEnv(text []byte) bool {
	var file struct {
		Services map[string]struct {
			EnvFile any `yaml:"env_file"`
		}
	}
	_ = yaml.Unmarshal(text, &file) // Load reports errors

	for _, s := range file.Services {
		words := strings.FieldsFunc(fmt.Sprint(s.EnvFile), func(r rune) bool { return strings.ContainsRune("[] :", r) })
		if slices.Contains(words, dotenv.DotEnv) || slices.Contains(words, "./"+dotenv.DotEnv) {
			return true
		}
	}

	return false
}

// withhold takes .env from the services, which still get the variables of the stack. p may be nil.
func (p *impliedProject) withhold(s *types.ServiceConfig, dir string) {
	if p == nil || !p.withholdsDotEnv || !slices.Contains(p.Services, s.Name) {
		return
	}

	s.EnvFiles = slices.DeleteFunc(s.EnvFiles, func(f types.EnvFile) bool { return f.Path == filepath.Join(dir, dotenv.DotEnv) })
	s.Environment = types.Mapping(p.fromDotEnv).ToMappingWithEquals().OverrideBy(s.Environment)
}

// alwaysExcluded is what a generated Dockerfile never gets, whatever git says.
var alwaysExcluded = []string{".git", "**/node_modules", "**/__pycache__", ".venv", "venv"}

// excluded returns the patterns of what builds do not get. A generated Dockerfile gets what a commit would have. The project's
// own one has .dockerignore, and lacks only this computer's variables and databases.
func (p *impliedProject) excluded(dir string, cloned bool) []string {
	ctx := context.Background()
	switch {
	case p.Recipe != nil && cloned:
		return alwaysExcluded
	case p.Recipe != nil:
		return slices.Concat(survey.IgnoredPatterns(ctx, dir, alwaysExcluded), alwaysExcluded)
	case cloned:
		return nil
	}

	files := slices.Clone(p.DataFiles)
	if p.withholdsDotEnv && len(p.fromDotEnv) == 0 {
		files = append(files, dotenv.DotEnv)
	}

	return slices.DeleteFunc(files, func(file string) bool { return !survey.IsIgnored(ctx, filepath.Join(dir, file)) })
}

// completeImplied adds to a stack what the implied file cannot say.
func completeImplied(stack *compose.Stack, p *Project) {
	project := p.implied
	if project == nil {
		return
	}

	stack.Recipe = project.Recipe
	stack.FixedPrefixes = cmp.Or(project.Recipe, &compose.Recipe{}).BuildPrefixes
	stack.Unbound = slices.Concat(stack.Unbound, project.Fixed)
	for _, name := range stack.Stored {
		if slices.ContainsFunc(stack.FixedPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) && name != cluster.HostVariable {
			stack.Unbound, stack.Variables[name] = append(stack.Unbound, name), p.variables[name]
		}
	}

	for i := range stack.Services {
		s := &stack.Services[i]
		if slices.Contains(project.Stopped, s.Name) {
			s.StartsStopped, s.NamesReplicas = true, false
		}
		if s.Build != nil && slices.Contains(project.Services, s.Name) {
			completeBuild(s.Build, p, p.project.Services[s.Name].Environment)
		}
	}
}

// completeBuild gives the build of an implied service its secrets, from the service's environment.
func completeBuild(b *compose.Build, p *Project, env types.MappingWithEquals) {
	b.Excludes = p.implied.excludes

	// The checksum ends up in the image, so it has the stack's key against guessing.
	sum := hmac.New(sha256.New, []byte(p.stored.AgeKey))
	for _, name := range p.implied.BuildSecrets {
		if value := env[name]; value != nil && b.Secrets[name] == nil {
			b.Secrets[name] = func() ([]byte, error) { return []byte(*value), nil }
			fmt.Fprintf(sum, "%q=%q\n", name, *value)
		}
	}

	if p.implied.SumsSecrets {
		b.Args = append(b.Args, fmt.Sprintf("%s=%.16x", recipe.ValuesArg, sum.Sum(nil)))
	}
}
