package implied

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/moby/buildkit/frontend/dockerfile/shell"

	"github.com/skep-dev/skep/internal/api/compose"
)

// maxValue limits the bytes of a word with its variables replaced. Longer ones are no ports or paths.
const maxValue = 1 << 10

// image is what a stage of a Dockerfile says about running it. What its base image from a registry says is not known.
type image struct {
	ports   []uint32 // of TCP
	volumes []string
	// variables has the arguments and the environment, and env only the latter.
	variables, env variables

	entrypoint, command []string
	shellEntrypoint     bool // it is not written as a list, so it gets no arguments

	// app is where the project's folder is copied to, or else the working directory. It is empty if neither is known.
	app, workdir string
	appIsCopy    bool
	// copied has the files of the project that are copied one by one, by their destination and by their last name.
	copied map[string]string

	// args and secrets are the names that any stage declares.
	args, secrets []string
}

// variables implements shell.EnvGetter.
type variables map[string]string

func (v variables) Get(name string) (string, bool) { value, set := v[name]; return value, set }

func (v variables) Keys() []string { return slices.Collect(maps.Keys(v)) }

// next returns a stage that begins with img.
func (img image) next() *image {
	img.ports, img.volumes = slices.Clone(img.ports), slices.Clone(img.volumes)
	img.variables, img.env = maps.Collect(maps.All(img.variables)), maps.Collect(maps.All(img.env))
	img.copied = maps.Collect(maps.All(img.copied))

	return &img
}

var secretMount = regexp.MustCompile(`^--mount=(?:.*,)?id=(\w+)`)

// imageOf returns the last stage of a Dockerfile.
func imageOf(dockerfile []byte) (image, error) {
	parsed, err := parser.Parse(bytes.NewReader(dockerfile))
	if err != nil {
		return image{}, err
	}

	// stages has the stages by name, and the latest one also under "".
	lex, stages, current := shell.NewLex(parsed.EscapeToken), map[string]*image{}, image{}.next()
	global := current.variables
	var args, secrets []string

	for _, instruction := range parsed.AST.Children {
		keyword, words := strings.ToLower(instruction.Value), wordsOf(instruction, lex, current.variables)
		if keyword == "from" && len(words) > 0 {
			current = cmp.Or(stages[strings.ToLower(words[0])], &image{}).next()
			stages[""] = current
			if len(words) == 3 { // FROM IMAGE AS NAME
				stages[strings.ToLower(words[2])] = current
			}
			continue
		}

		current.apply(instruction, words, global)
		for _, flag := range instruction.Flags {
			if m := secretMount.FindStringSubmatch(flag); m != nil && strings.Contains(flag, "type=secret") {
				secrets = append(secrets, m[1])
			}
		}
		for _, word := range words {
			if name, _, _ := strings.Cut(word, "="); keyword == "arg" {
				args = append(args, name)
			}
		}
	}

	if stages[""] == nil {
		return image{}, errors.New("it has no FROM")
	}

	current.args, current.secrets = args, secrets
	return *current, nil
}

// wordsOf returns the arguments of an instruction, with their variables replaced.
func wordsOf(instruction *parser.Node, lex *shell.Lex, known variables) (words []string) {
	for n := instruction.Next; n != nil; n = n.Next {
		word := ""
		if len(n.Value) <= maxValue {
			word, _, _ = lex.ProcessWord(n.Value, known) // the build reports errors
		}
		words = append(words, word[:min(len(word), maxValue)])
	}

	return words
}

// apply applies an instruction. global has the arguments before the first stage.
func (img *image) apply(instruction *parser.Node, words []string, global variables) {
	switch strings.ToLower(instruction.Value) {
	case "arg":
		for _, word := range words {
			name, value, _ := strings.Cut(word, "=")
			img.variables[name] = cmp.Or(value, global[name], img.variables[name])
		}
	case "env":
		for entry := range slices.Chunk(words, 3) { // the parser gives the name, the value and the separator
			img.variables[entry[0]] = entry[min(1, len(entry)-1)]
			img.env[entry[0]] = img.variables[entry[0]]
		}
	case "expose":
		for _, word := range words {
			if port := portIn(strings.TrimSuffix(strings.ToLower(word), "/tcp")); port != 0 {
				img.ports = append(img.ports, port)
			}
		}
	case "volume":
		img.volumes = append(img.volumes, words...)
	case "workdir":
		img.workdir = img.resolve(cmp.Or(words...))
		if !img.appIsCopy {
			img.app = img.workdir
		}
	case "copy", "add":
		if !slices.ContainsFunc(instruction.Flags, func(flag string) bool { return strings.HasPrefix(flag, "--from") }) && len(words) > 1 {
			img.copy(words[:len(words)-1], words[len(words)-1])
		}
	case "cmd":
		img.command = words
	case "entrypoint":
		img.entrypoint, img.shellEntrypoint = words, !instruction.Attributes["json"]
	}
}

// resolve returns a path as an absolute one, or "" if it is relative to the unknown working directory of a base image.
func (img *image) resolve(name string) string {
	switch {
	case path.IsAbs(name):
		return path.Clean(name)
	case img.workdir == "" || len(img.workdir) > maxValue:
		return ""
	}

	return path.Join(img.workdir, name)
}

// copy records where files of the project go.
func (img *image) copy(sources []string, destination string) {
	for _, source := range sources {
		if source = path.Clean(source); source != "." {
			img.copied[destination], img.copied[path.Base(source)], img.copied[path.Base(destination)] = source, source, source
		} else if dir := img.resolve(destination); dir != "" {
			img.app, img.appIsCopy = dir, true
		}
	}
}

// words returns the entrypoint with the command.
func (img *image) words() []string { return slices.Concat(img.entrypoint, img.command) }

// portIn returns the number in a text if it is a port, or 0.
func portIn(text string) uint32 {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}

	return uint32(port)
}

var (
	commandSeparator = regexp.MustCompile(`&&|\|\||;`)
	// portOption matches "--port 3000", "-p 3000", "0.0.0.0:3000", " :3000" and "PORT=3000".
	portOption = regexp.MustCompile(`(?:--port[= ]|(?:^| )-p |0\.0\.0\.0:|\[::\]:|[ =]:|(?:^| )PORT=)(\d+)\b`)
)

// portOfCommand returns the port that the last command of a line names, or 0. Earlier ones prepare, as `mkdir -p 2024` does.
func portOfCommand(line string) uint32 {
	commands := commandSeparator.Split(line, -1)
	if m := portOption.FindStringSubmatch(commands[len(commands)-1]); m != nil {
		return portIn(m[1])
	}

	return 0
}

// port returns the port at which the image serves HTTP, or 0. command replaces that of the image, unless it is empty.
func (img *image) port(command string) uint32 {
	if port := portOfCommand(command); port != 0 {
		return port
	}

	fromVariable := portIn(img.variables["PORT"])
	if slices.Contains(img.ports, fromVariable) {
		return fromVariable
	}

	var fromCommand uint32
	if command == "" {
		fromCommand = portOfCommand(strings.Join(img.words(), " "))
	}

	return cmp.Or(compose.WebPort(img.ports), cmp.Or(img.ports...), fromVariable, fromCommand)
}
