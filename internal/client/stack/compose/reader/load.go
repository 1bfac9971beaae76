// Package reader converts Compose files for a swarm. It decides what each field of a Compose file
// means there, and limits what is read. It never talks to a daemon. The stack commands call it.
package reader

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/references"
)

// These limits apply because Compose files may come from untrusted sources.
const (
	maxFile     = 1 << 20 // bytes of a Compose file or env file
	maxFiles    = 200     // including those that are included or extended
	maxServices = 1000
)

// Project has the merged content of the files.
type Project struct {
	project *types.Project
	order   []string        // the names of its services, each after its dependencies
	named   map[string]bool // "networks.x" is set if network x has a name field
	given   int             // number of given files, without includes
	texts   []compose.Text  // of the given files
	literal bool            // variables are not replaced
	pasted  bool            // the files must not refer to other files
	Ignored []string        // fields that a swarm does not support, such as "services.web.devices"
	Notes   []string        // notes for the user

	discovered bool     // the files were not named
	warnings   []string // about Ignored; only a deploy adds them to Notes
	unset      []string // variables
	rooted     rootedSources

	implied    *impliedProject // nil unless the first Compose file is implied
	unbuilt    string          // the file that describes the working directory's project, if Compose files were found in its place
	removed    []string        // variables for which an implied file is written, although a foreignCheck may have taken them out
	generate   []string        // see generatedNames
	toGenerate []compose.Generated

	stack   string           // the name that was given, or ""
	lenient bool             // see compose.Source
	lacking map[string]error // the variables and env files that lenient has skipped

	stored  storedValues
	outline outline // nil unless there are foreign variables

	src       compose.Source
	variables map[string]string                      // those that the stack stores, with its host name
	markers   types.Mapping                          // win over all other values, in a search for references
	templates map[string]map[references.Place]string // by service
	fixed     []string                               // see compose.Stack.Fixed

	composeFiles, envFiles []string // the paths of those that were read
	// envFileUses has the services that name other env files than .env.
	envFileUses map[string]envFileUse

	used     map[string]bool   // the variables to which any file refers
	referred map[string]string // where env files refer to variables, by the variables' names
	outputs  map[string][]byte // of the commands of secrets that have run
}

// Read is Load with the signature that the stack commands need.
func Read(ctx context.Context, name string, src compose.Source) (compose.Files, error) {
	p, err := Load(ctx, name, src)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// Remarks implements compose.Files.
func (p *Project) Remarks() (ignored, notes, unset []string) {
	return p.Ignored, p.Notes, slices.Compact(slices.Sorted(slices.Values(p.unset)))
}

// Texts implements compose.Files.
func (p *Project) Texts() []compose.Text { return p.texts }

// Name implements compose.Files.
func (p *Project) Name() string {
	if !p.discovered && p.project.Name == unnamed {
		return ""
	}
	return p.project.Name
}

// unnamed stands for a missing name, since compose-go needs one.
const unnamed = "stack"

// Load reads the files of a stack. If name is empty, the project has the name that Compose gives it.
func Load(ctx context.Context, name string, src compose.Source) (*Project, error) {
	if src.Contents == nil {
		src.Contents = map[string][]byte{}
	}
	if src.NameOnly {
		return loadName(src)
	}
	p, err := loadProject(ctx, name, src)
	if err != nil {
		return nil, err
	}

	variables := src.Stored.AllVariables()
	p = withHostVariable(ctx, p, name, src)
	if !src.Literal {
		p.variables = variables
		findReferences(ctx, p)
	}

	return p, nil
}

func loadProject(ctx context.Context, name string, src compose.Source) (*Project, error) {
	p := newProject(src)
	return p, p.read(ctx, name)
}

// read reads the files of p.src.
func (p *Project) read(ctx context.Context, name string) error {
	p.stack = name
	files, err := parseFiles(ctx, p, name, p.src)
	if err == nil && p.outline != nil { // another client has stored variables
		err = checkForeign(ctx, name, p.src, p.outline)
	}
	if err != nil {
		return err
	}

	if p.project, err = files.decode(p); err != nil {
		return errs.Invalidf("%s", plain(err, files.details))
	}
	if n := len(p.project.Services); n > maxServices {
		return errs.Invalidf("the files describe %d services: a stack may have %d", n, maxServices)
	}
	if p.order, err = inOrder(p.project.Services); err != nil {
		return errs.Invalidf("%v", err)
	}

	p.copyVolumesFrom()
	p.stored.replaceSecrets(p)
	noteUnusedVariables(p)
	noteUnbuilt(p)

	return nil
}

func newProject(src compose.Source) *Project {
	p := &Project{src: src, named: map[string]bool{}, referred: map[string]string{}, outputs: map[string][]byte{},
		used: map[string]bool{}, rooted: rootedSources{}, pasted: src.Pasted, lenient: src.Lenient, lacking: map[string]error{},
		stored: storedValues{DeployInput: src.Stored, pasted: src.Pasted, cloned: src.Cloned, ownVariables: map[string][]string{}}}
	if len(src.Stored.Foreign) > 0 {
		p.outline = outline{}
	}
	return p
}

// parsedFiles has the normalized model, and what compose-go needs to convert it.
type parsedFiles struct {
	model   model
	details types.ConfigDetails
	options *loader.Options
}

// parseFiles finds and merges the Compose files. It does not read the files of services, secrets and configs.
func parseFiles(ctx context.Context, p *Project, name string, src compose.Source) (_ *parsedFiles, err error) {
	acceptCommands()
	restore := listen(p) // compose-go's log messages become notes
	defer restore()
	if src, err = p.discover(src); err != nil {
		return nil, err
	}
	details, err := p.details(src)
	if err != nil {
		return nil, err
	}
	for i, f := range details.ConfigFiles {
		if err := checkAnchors(f.Content); err != nil {
			return nil, err
		}
		p.texts = append(p.texts, compose.Text{Name: filepath.Base(f.Filename), Content: string(f.Content)})
		details.ConfigFiles[i].Content = quoteScalars(f.Content)
	}
	p.given, p.literal = len(details.ConfigFiles), src.Literal
	files, err := p.load(ctx, name, details, src)
	if err != nil {
		return nil, errs.Invalidf("%s", plain(err, details))
	}
	if p.outline != nil {
		p.outline["files"] = []string{strings.Join(src.Files, "\x00")}
		p.outline.addModel(files.model, files.options.Profiles)
	}
	return files, nil
}

// load reads the files with compose-go, which checks them against the schema.
func (p *Project) load(ctx context.Context, name string, details types.ConfigDetails, src compose.Source) (*parsedFiles, error) {
	sizes := sizesOf(details.Environment)
	guard := &guard{asked: map[string]bool{}, seen: map[string]bool{}, read: map[string]bool{}, dirs: []string{details.WorkingDir},
		checkEnvFile: func(file string) error {
			defer clear(p.referred) // notes about unset variables must not be attributed to this env file
			return p.checkEnvFile(file, sizes)
		}, literal: src.Literal, pasted: src.Pasted}
	if src.Literal {
		for _, f := range details.ConfigFiles {
			if err := guard.checkLiteral(f.Content); err != nil {
				return nil, err
			}
		}
	}
	name = cmp.Or(name, details.Environment[consts.ComposeProjectName])
	fallback := fallbackName(p, name, details.WorkingDir)
	options := []func(*loader.Options){
		loader.WithProfiles(activeProfiles(src, details.Environment)),
		loader.WithSupportedAttributes(supportedFields(), p.report),
		func(o *loader.Options) {
			o.SetProjectName(fallback, name != "" || src.Literal)
			o.SkipNormalization, o.SkipInterpolation = true, src.Literal
			o.ResolvePaths = !src.Pasted
			o.SkipInclude = src.Pasted                                 // compose-go reads some files of an include without asking the guard
			o.SkipResolveEnvironment, o.SkipResolveLabels = true, true // resolve does this after checking the files' sizes
			o.ResourceLoaders = []loader.ResourceLoader{guard}
			o.Interpolate.Substitute = substitution(p)
			o.Interpolate.TypeCastMapping = guard.casts(o.Interpolate.TypeCastMapping)
			p.rooted.record(o.Interpolate.TypeCastMapping)
			if p.outline != nil {
				p.outline.recordReferences(o.Interpolate.TypeCastMapping)
			}
		},
	}
	loaded, err := loader.LoadModelWithContext(ctx, details, options...)
	if err != nil {
		return nil, err
	}
	if included, _ := loaded["include"].([]any); src.Pasted && len(included) > 0 {
		return nil, errRefersTo("in include")
	}
	delete(loaded, "include")
	p.composeFiles = append(p.composeFiles, slices.Sorted(maps.Keys(guard.seen))...)
	for _, file := range slices.Sorted(maps.Keys(guard.seen)) {
		noteAlteredScalars(p, file)
	}
	merged := model(loaded)
	for _, kind := range []string{"networks", "volumes", "secrets", "configs"} {
		for key, v := range merged.section(kind) {
			m, _ := v.(map[string]any)
			p.named[kind+"."+key] = m["name"] != nil
		}
	}
	if err := p.adaptModel(merged); err != nil {
		return nil, err
	}
	opts := loader.ToOptions(&details, options)
	// compose-go has put the name that it chose into this variable.
	name = cmp.Or(loader.NormalizeProjectName(details.Environment[consts.ComposeProjectName]), fallback)
	opts.SetProjectName(name, true)
	merged["name"] = name
	if merged, err = loader.Normalize(merged, details.Environment); err != nil {
		return nil, err
	}
	return &parsedFiles{merged, details, opts}, nil
}

// decode converts the model to compose-go's types, and adds the env files and label files.
func (files *parsedFiles) decode(p *Project) (*types.Project, error) {
	restore := listen(p)
	defer restore()
	project, err := files.toProject()
	if err != nil {
		return nil, err
	}
	dropCommandVariables(project)
	for name, s := range project.Services {
		s.Ports = p.withoutReplaced(s.Ports)
		project.Services[name] = s
	}
	if p.literal {
		return project, nil
	}
	return p.resolve(project)
}

// details reads the given files and their variables.
func (p *Project) details(src compose.Source) (d types.ConfigDetails, err error) {
	if len(src.Files) > maxFiles {
		return d, errs.Invalidf("%d Compose files are given: the maximum is %d", len(src.Files), maxFiles)
	}
	first := src.Files[0]
	if first == "-" { // relative paths are relative to the working directory
		first = "stdin" // a name in the working directory
	}
	if first, err = filepath.Abs(first); err != nil {
		return d, err
	}
	d.WorkingDir = filepath.Dir(first)
	for _, file := range src.Files {
		f := types.ConfigFile{Filename: file}
		if f.Content, err = contentOf(src, file); err == nil && file != "-" {
			f.Filename, err = filepath.Abs(file)
			p.composeFiles = append(p.composeFiles, f.Filename)
		}
		if err != nil {
			return d, err
		}
		if len(bytes.TrimSpace(f.Content)) == 0 {
			return d, errs.Invalidf("%s is empty: a Compose file has services", file)
		}
		d.ConfigFiles = append(d.ConfigFiles, f)
	}
	if src.OnFirstFile != nil {
		src.OnFirstFile(d.ConfigFiles[0].Filename, d.ConfigFiles[0].Content, p.implied != nil)
	}
	if !src.Literal {
		p.generate = generatedNames(d.ConfigFiles)
	}
	if p.implied != nil {
		p.composeFiles = append(slices.Clone(p.implied.From), p.composeFiles[1:]...)
	}
	d.Environment, err = p.environment(src, d.WorkingDir)
	return d, err
}

// contentOf returns the content of one of src.Files, which it reads only once.
func contentOf(src compose.Source, file string) (data []byte, err error) {
	if data, found := src.Contents[file]; found {
		return data, nil
	}
	if file == "-" {
		data, err = limited("standard input", src.Stdin, maxFile)
	} else {
		data, err = read(file, maxFile)
	}
	if err == nil {
		src.Contents[file] = data
	}
	return data, err
}

// read reads a file and returns an error if it is larger than limit.
func read(file string, limit int) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return limited(file, f, limit)
}

// limited reads all of r, and returns an error if it has more than limit bytes. name is for that error.
func limited(name string, r io.Reader, limit int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err == nil && len(data) > limit {
		err = errs.Invalidf("%s is larger than %s", name, units.BytesSize(float64(limit)))
	}
	return data, err
}

// checkFile returns an error if a file is too large or may never end, before a library reads it.
func checkFile(file string) error {
	info, err := os.Stat(file)
	switch {
	case err != nil:
		return err
	case info.IsDir():
		return errs.Invalidf("%s is a folder", file)
	case !info.Mode().IsRegular() && file != os.DevNull:
		return errs.Invalidf("%s is no plain file", file)
	case info.Size() > maxFile:
		return errs.Invalidf("%s is larger than 1 MiB", file)
	}
	return nil
}
