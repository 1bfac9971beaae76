package image

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/docker/go-connections/nat"
	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/moby/buildkit/frontend/dockerfile/shell"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

// changeCommands are the instructions that only change an image's configuration.
var changeCommands = []string{"cmd", "entrypoint", "env", "expose", "healthcheck", "label", "onbuild", "shell", "stopsignal", "user", "volume", "workdir"}

// parseChanges applies the Dockerfile instructions of import and commit to a configuration.
func parseChanges(c dockerspec.DockerOCIImageConfig, changes []string) (dockerspec.DockerOCIImageConfig, error) {
	text := strings.Join(changes, "\n")
	if strings.TrimSpace(text) == "" {
		return c, nil
	}
	parsed, err := parser.Parse(strings.NewReader(text))
	if err != nil {
		return c, errs.Invalidf("%v", err)
	}
	c.Env, c.OnBuild = slices.Clone(c.Env), slices.Clone(c.OnBuild)
	c.Labels, c.ExposedPorts, c.Volumes = copyOf(c.Labels), copyOf(c.ExposedPorts), copyOf(c.Volumes)
	change := changer{config: &c, words: shell.NewLex(parsed.EscapeToken)}
	for _, node := range parsed.AST.Children {
		name := strings.ToLower(node.Value)
		if !slices.Contains(changeCommands, name) {
			return c, errs.Invalidf("%s is not a valid change command", name)
		}
		if node.Next == nil {
			return c, errs.Invalidf("%s requires at least one argument", strings.ToUpper(name))
		}
		command, err := instructions.ParseCommand(node)
		if err == nil {
			err = change.apply(command)
		}
		if err != nil {
			return c, errs.Invalidf("%v", err)
		}
	}
	return c, nil
}

// copyOf is maps.Clone, but never returns nil.
func copyOf[V any](m map[string]V) map[string]V {
	if m == nil {
		return map[string]V{}
	}
	return maps.Clone(m)
}

// changer applies Dockerfile instructions to a configuration.
type changer struct {
	config *dockerspec.DockerOCIImageConfig
	words  *shell.Lex
	ownCmd bool // there was a CMD instruction
}

// expand replaces the variables in a word.
func (c *changer) expand(word string) (string, error) {
	word, _, err := c.words.ProcessWord(word, shell.EnvsFromSlice(c.config.Env))
	return word, err
}

func (c *changer) apply(command instructions.Command) error {
	if e, ok := command.(instructions.SupportsSingleWordExpansion); ok {
		if err := e.Expand(c.expand); err != nil {
			return err
		}
	}
	to := c.config
	switch i := command.(type) {
	case *instructions.CmdCommand:
		to.Cmd, c.ownCmd = c.commandLine(i.ShellDependantCmdLine), true
	case *instructions.EntrypointCommand:
		to.Entrypoint = c.commandLine(i.ShellDependantCmdLine)
		if !c.ownCmd {
			to.Cmd = nil // it belongs to the previous entrypoint
		}
	case *instructions.EnvCommand:
		for _, kv := range i.Env {
			to.Env = setEnv(to.Env, kv.Key, kv.Value)
		}
	case *instructions.LabelCommand:
		for _, kv := range i.Labels {
			to.Labels[kv.Key] = kv.Value
		}
	case *instructions.ExposeCommand:
		return c.expose(i.Ports)
	case *instructions.WorkdirCommand:
		if !path.IsAbs(i.Path) {
			i.Path = path.Join("/", to.WorkingDir, i.Path)
		}
		to.WorkingDir = path.Clean(i.Path)
	case *instructions.UserCommand:
		to.User = i.User
	case *instructions.VolumeCommand:
		for _, v := range i.Volumes {
			to.Volumes[v] = struct{}{}
		}
	case *instructions.OnbuildCommand:
		to.OnBuild = append(to.OnBuild, i.Expression)
	case *instructions.StopSignalCommand:
		to.StopSignal = i.Signal
	case *instructions.ShellCommand:
		to.Shell = i.Shell
	case *instructions.HealthCheckCommand:
		to.Healthcheck = i.Health
	}
	return nil
}

// expose adds the ports of an EXPOSE instruction. A variable may expand to several ports.
func (c *changer) expose(ports []string) error {
	var all []string
	for _, p := range ports {
		words, err := c.words.ProcessWords(p, shell.EnvsFromSlice(c.config.Env))
		if err != nil {
			return err
		}
		all = append(all, words...)
	}
	exposed, _, err := nat.ParsePortSpecs(all)
	for p := range exposed {
		c.config.ExposedPorts[string(p)] = struct{}{}
	}
	return err
}

// commandLine returns the words of a command. If it is not in JSON form, a shell runs it.
func (c *changer) commandLine(line instructions.ShellDependantCmdLine) []string {
	if !line.PrependShell {
		return line.CmdLine
	}
	shellCmd := c.config.Shell
	if len(shellCmd) == 0 {
		shellCmd = []string{"/bin/sh", "-c"}
	}
	return append(slices.Clone(shellCmd), line.CmdLine...)
}

func setEnv(env []string, k, v string) []string {
	for i, e := range env {
		if name, _, _ := strings.Cut(e, "="); name == k {
			env[i] = k + "=" + v
			return env
		}
	}
	return append(env, k+"="+v)
}
