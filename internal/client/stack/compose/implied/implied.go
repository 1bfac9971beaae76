// Package implied writes the Compose file of a project that has none. It follows from the project's Dockerfile, which
// package recipe generates if there is none, from its Procfile and its frameworks.
package implied

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/folder"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/framework"
	"github.com/skep-dev/skep/internal/client/stack/compose/implied/recipe"
	"github.com/skep-dev/skep/internal/errs"
)

// ErrNoProject is returned by Read for a folder in which it recognises nothing.
var ErrNoProject = recipe.ErrNoProject

// Input is all that an implied file follows from.
type Input struct {
	Dir string
	// File is the name of the Dockerfile or manifest in Dir that the user has chosen, or "".
	File  string
	Stack string
	// Override is the text of compose.skep.yaml.
	Override []byte

	// Stored has the names of the stack's variables, and FromEnvFile those of the others that its services get.
	Stored, FromEnvFile []string
	// HasHost means that ${SKEP_HOST} has a value, and HasPort that the stack stores the port of its site.
	HasHost, HasPort bool
	Running          compose.Running
}

// Project is an implied Compose file, with what such a file cannot say.
type Project struct {
	Text  []byte
	From  []string // the paths of the files that describe it
	Notes []string
	// Recipe is nil if the project has its own Dockerfile.
	Recipe *compose.Recipe

	// Services are those that are built, and Stopped those of them that have no replicas until they are scaled.
	Services, Stopped []string
	// DataFiles are the databases beside the code, relative to the folder.
	DataFiles []string

	// BuildSecrets are the variables that the Dockerfile mounts as secrets. SumsSecrets means that it has recipe.ValuesArg.
	BuildSecrets []string
	SumsSecrets  bool
	// Fixed are variables that need a deploy when they are stored, since Text would then be another.
	Fixed []string
	// Missing says for each variable that a new stack lacks why it needs it.
	Missing map[string]string
}

var dockerfileName = regexp.MustCompile(`(?i)^((docker|container)file(\.[\w.-]+)?|[\w.-]+\.dockerfile)$`)

// Describes reports whether a file with this name describes a project in place of a Compose file.
func Describes(name string) bool {
	isYAML := slices.Contains([]string{".yaml", ".yml"}, filepath.Ext(name))

	return dockerfileName.MatchString(name) && !isYAML || recipe.IsManifest(name)
}

// Dockerfile returns the name of a folder's Dockerfile, or "".
func Dockerfile(dir string) string { return folder.New(dir).First("Dockerfile", "dockerfile") }

// MainFile returns the name of a file in a folder for which Describes is true, or "".
func MainFile(dir string) string { return cmp.Or(Dockerfile(dir), recipe.Manifest(dir)) }

// reader collects the parts of a Project.
type reader struct {
	Input
	out      Project
	files    *folder.Folder
	override override

	dockerfile string // its name, or "" if it is generated
	image      image
	processes  []process
	frameworks []framework.Found

	env      map[string]string // of all services, as written in Compose files
	generate []string
	data     []dataPath
}

// Read returns the project in a folder.
func Read(in Input) (*Project, error) {
	r := &reader{Input: in, files: folder.New(in.Dir), override: parseOverride(in.Override), env: map[string]string{}}
	if err := cmp.Or(r.readDockerfile(), r.readProcfile()); err != nil {
		return nil, err
	}

	r.readFrameworks()
	r.setVariables()
	if r.dockerfile == "" {
		if err := r.generateDockerfile(); err != nil {
			return nil, err
		}
	}

	r.completeProcesses()
	r.findData()

	var err error
	r.out.Text, err = r.write()

	return &r.out, err
}

func (r *reader) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.out.Notes, text) {
		r.out.Notes = append(r.out.Notes, text)
	}
}

func (r *reader) readDockerfile() (err error) {
	if r.dockerfile = cmp.Or(r.File, Dockerfile(r.Dir)); r.dockerfile == "" || recipe.IsManifest(r.dockerfile) {
		r.dockerfile, r.image = "", image{app: "/app"}
		return nil
	}

	r.out.From = []string{filepath.Join(r.Dir, r.dockerfile)}
	text := r.files.Text(r.dockerfile)
	if err := r.files.Err(); err != nil {
		return err
	}

	if r.image, err = imageOf([]byte(text)); err != nil {
		return errs.Invalidf("%s: %v", r.dockerfile, err)
	}

	return nil
}

// readFrameworks recognises the frameworks. A file that it cannot read is no reason to refuse a project with a Dockerfile.
func (r *reader) readFrameworks() {
	files := folder.New(r.Dir)
	r.frameworks = framework.NewProject(files).Frameworks()

	if err := files.Err(); err != nil && r.dockerfile != "" {
		r.note("A file is skipped, so a framework may not be recognised: %v", err)
	}
}

func (r *reader) generateDockerfile() (err error) {
	options := recipe.Options{Manifest: r.File, Variables: r.buildVariables(), Volumes: r.ownVolumes()}
	options.Web = r.has(web)

	// Beside lines such as "console", the site is still the framework's.
	hasOthers := slices.ContainsFunc(r.processes, func(p process) bool { return p.name != web && p.name != release })
	options.Workers = slices.ContainsFunc(r.processes, r.startsAsWorker) || hasOthers && len(r.frameworks) == 0

	if other := r.files.First("Dockerfile.txt", "Containerfile", "Dockerfile.prod", "Dockerfile.production"); other != "" && r.File == "" {
		r.note("%s is not read: to build it, rename it to Dockerfile, or name it with -c", other)
	}

	made, err := recipe.Generate(r.Dir, options, cmp.Or(r.Running.Stack, &compose.Stack{}).Recipe)
	if err != nil {
		return err
	}

	r.out.Recipe = made
	r.note("There is no Dockerfile, so skep generates one, which 'skep stack config --dockerfile' prints:")
	for _, line := range made.Evidence {
		r.note("  %s", line)
	}

	r.image, err = imageOf([]byte(made.Dockerfile))
	r.image.app = "/app"

	return err
}
