package surface

import (
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/cli"
	program "github.com/skep-dev/skep/internal/commandtree"
)

// commands returns the commands and flags of the program.
func commands(t *testing.T) (lines []string) {
	t.Helper()
	for name, value := range map[string]string{"HOME": "/root", "DOCKER_CONFIG": "", "DOCKER_CERT_PATH": "", "DOCKER_HOST": "", "DOCKER_DEFAULT_PLATFORM": "", "BUILDKIT_PROGRESS": ""} {
		t.Setenv(name, value) // flag defaults depend on them
	}
	root, err := program.All(cli.NameSkep).Tree()
	if err != nil {
		t.Fatal(err)
	}
	root.InitDefaultHelpCmd() // as when a command is run
	root.InitDefaultCompletionCmd()
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		at := strings.TrimPrefix(strings.TrimPrefix(c.CommandPath(), root.Name()), " ")
		if strings.HasPrefix(at, "__") {
			return
		}
		lines = append(lines, strings.TrimSpace("command "+at))
		for _, alias := range c.Aliases {
			lines = append(lines, "command "+strings.TrimPrefix(path.Join(path.Dir(strings.ReplaceAll(at, " ", "/")), alias), "./"))
		}
		note := func(f *pflag.Flag) { lines = append(lines, strings.TrimSpace("flag "+at)+" "+describe(f)) }
		c.LocalFlags().VisitAll(note)
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(root)
	for i, l := range lines {
		if rest, ok := strings.CutPrefix(l, "command "); ok {
			lines[i] = "command " + strings.ReplaceAll(rest, "/", " ")
		}
	}
	return lines
}

// describe returns the properties of a flag that scripts rely on.
func describe(f *pflag.Flag) string {
	s := "--" + f.Name
	if f.Shorthand != "" {
		s += " -" + f.Shorthand
	}
	s += " " + f.Value.Type()
	if f.DefValue != "" {
		s += fmt.Sprintf(" %q", f.DefValue)
	}
	if f.NoOptDefVal != "" && f.Value.Type() != "bool" {
		s += fmt.Sprintf(" alone %q", f.NoOptDefVal)
	}
	return s
}
