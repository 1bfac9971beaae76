package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

const setLong = `Set or list the variables, secrets, host name and backups of a stack

The swarm keeps them, and each later deploy adds them to the Compose files: from
git, from the dashboard or from your computer. The stack need not exist yet.

Variables count as lines of the project's .env. A secret replaces the source of
the secret with its name in the files. Without changes, the command lists all.`

// EnvReader reads a file of variables as Compose reads .env.
type EnvReader func(file string) (map[string]string, error)

type setFlags struct {
	envFiles, secrets, logins, remove []string
	hostName, service, backup, format string
	previews                          bool
}

func setCommand(docker command.Cli, readEnv EnvReader) *cobra.Command {
	var f setFlags
	cmd := &cobra.Command{
		Use: "set [OPTIONS] STACK [NAME=VALUE...]", Short: "Set or list the variables and secrets of a stack", Long: setLong,
		Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.run(cmd.Context(), docker, cmd.Flags(), readEnv, args[0], args[1:])
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.envFiles, "env-file", nil, "Set the variables of a file, read as .env is")
	flags.StringArrayVar(&f.secrets, "secret", nil, `Set a secret, as NAME=FILE; the file "-" is stdin`)
	flags.StringArrayVar(&f.logins, "registry-auth", nil, "Let deploys from git use your present login at a registry")
	flags.StringArrayVar(&f.remove, "rm", nil, "Remove the variable, secret or login with a name")
	flags.StringVar(&f.hostName, "host-name", "", `Serve the stack at a host name; "" removes it`)
	flags.StringVar(&f.service, "http-service", "", "SERVICE[:PORT] for the host name (default: the one that publishes a port)")
	flags.StringVar(&f.backup, "backup", "", `Back up the stack's named volumes on a schedule, such as @daily; "" removes it`)
	flags.BoolVar(&f.previews, "previews", false, "Set or list the values of the stack's previews instead")
	addJSONFlag(flags, &f.format)
	return cmd
}

func (f *setFlags) run(ctx context.Context, docker command.Cli, flags *pflag.FlagSet, readEnv EnvReader, stack string, pairs []string) error {
	if !stackName.MatchString(stack) {
		return errs.Invalidf("the first argument must be the name of a stack")
	}
	var old skepapi.DeployInput
	path := pathOf(stack, "values")
	if f.previews {
		path += "?previews=1"
	}
	if err := cmp.Or(checkJSONFlag(f.format), rawapi.GetJSON(ctx, docker.Client(), path, &old)); err != nil {
		return err
	}
	c := skepapi.ValuesChange{Previews: f.previews, Variables: map[string]*string{}, Secrets: map[string]*[]byte{}, Logins: map[string]*[]byte{}}
	if flags.Changed("backup") {
		c.Backup = &f.backup
	}
	err := cmp.Or(f.addRemovals(&c, old), f.addVariables(&c, readEnv, pairs), f.addSecrets(&c, docker), f.addSite(&c, flags, old.Site))
	if err != nil {
		return err
	} else if len(c.Variables)+len(c.Secrets)+len(c.Logins) == 0 && c.Site == nil && c.Backup == nil {
		return printValues(docker.Out(), old.StackValues, f.format)
	} else if err := rawapi.CallJSON(ctx, docker.Client(), "POST", path, c, nil); err != nil {
		return err
	}
	switch deployed, err := countStacks(ctx, docker.Client()); {
	case f.previews:
		fmt.Fprintln(docker.Out(), "Saved. A preview gets this with its next commit, or with 'skep stack redeploy PREVIEW'.")
	case old.Follows:
		fmt.Fprintf(docker.Out(), "Saved. The stack gets this with its next commit, or with 'skep stack redeploy --current %s'.\n", stack)
	case err == nil && deployed[stack] == 0: // the name may be mistyped
		fmt.Fprintf(docker.Out(), "Saved. There is no stack %s yet: it gets this with its first deploy.\n", stack)
	default:
		fmt.Fprintln(docker.Out(), "Saved. The stack gets this with its next deploy.")
	}
	return nil
}

func (f *setFlags) addRemovals(c *skepapi.ValuesChange, old skepapi.DeployInput) error {
	for _, name := range f.remove {
		if _, is := old.Variables[name]; is {
			c.Variables[name] = nil
		} else if _, is := old.Secrets[name]; is {
			c.Secrets[name] = nil
		} else if _, is := old.Logins[name]; is {
			c.Logins[name] = nil
		} else {
			return errs.NotFoundf("the stack has no variable, secret or login %q", name)
		}
	}
	return nil
}

func (f *setFlags) addVariables(c *skepapi.ValuesChange, readEnv EnvReader, pairs []string) error {
	for _, file := range slices.Backward(f.envFiles) {
		all, err := readEnv(file)
		if err != nil {
			return err
		}
		for name, value := range all {
			pairs = slices.Insert(pairs, 0, name+"="+value)
		}
	}
	for _, pair := range pairs {
		name, value, found := strings.Cut(pair, "=")
		if !found || !utf8.ValidString(pair) {
			return errs.Invalidf("invalid variable %.60q: write NAME=VALUE, in UTF-8", name)
		}
		c.Variables[name] = &value
	}
	return nil
}

func (f *setFlags) addSecrets(c *skepapi.ValuesChange, docker command.Cli) error {
	for _, pair := range f.secrets {
		name, file, _ := strings.Cut(pair, "=")
		data, err := readInput(docker, file)
		if os.IsNotExist(err) { // file may be the secret itself
			return errs.Invalidf("--secret %s: no such file: write %[1]s=FILE, or %[1]s=- to read stdin", name)
		} else if err != nil {
			return err
		}
		c.Secrets[name] = &data
	}
	for _, server := range f.logins {
		login, err := docker.ConfigFile().GetAuthConfig(loginKey(server))
		if err != nil || login.Password == "" {
			return cmp.Or(err, errs.NotFoundf("you have no password for %s: run 'skep login %[1]s' first", server))
		}
		c.Logins[server] = new([]byte(login.Username + ":" + login.Password))
	}
	return nil
}

// loginKey returns the name of a registry in the client's configuration.
func loginKey(server string) string {
	if server == "docker.io" {
		return "https://index.docker.io/v1/"
	}
	return server
}

// readInput reads a small file, or the standard input for "-".
func readInput(docker command.Cli, file string) (data []byte, err error) {
	var r io.ReadCloser = docker.In()
	if file != "-" {
		if r, err = os.Open(file); err != nil {
			return nil, err
		}
		defer r.Close()
	}
	if data, err = io.ReadAll(io.LimitReader(r, skepapi.MaxStackValues+1)); len(data) > skepapi.MaxStackValues {
		return nil, errs.Invalidf("%s has more than %d KiB", file, skepapi.MaxStackValues>>10)
	}
	return data, err
}

func (f *setFlags) addSite(c *skepapi.ValuesChange, flags *pflag.FlagSet, site cluster.StackSite) error {
	if flags.Changed("host-name") {
		c.Site, site.HostName = &site, strings.ToLower(strings.TrimSuffix(f.hostName, "."))
	}
	if flags.Changed("http-service") {
		service, text, hasPort := strings.Cut(f.service, ":")
		port, err := strconv.ParseUint(text, 10, 16)
		if hasPort && err != nil {
			return errs.Invalidf("invalid --http-service %q: write SERVICE or SERVICE:PORT", f.service)
		}
		c.Site, site.Service, site.Port = &site, service, uint16(port)
	}
	return nil
}

func printValues(out io.Writer, v cluster.StackValues, format string) error {
	if format == "json" {
		return json.NewEncoder(out).Encode(v)
	}
	w := display.Table(out, "KIND\tNAME\tVALUE")
	for _, name := range slices.Sorted(maps.Keys(v.Variables)) {
		fmt.Fprintf(w, "variable\t%s\t%s\n", name, display.Cell(strings.ReplaceAll(v.Variables[name], "\n", `\n`)))
	}
	for _, name := range slices.Sorted(maps.Keys(v.Secrets)) {
		fmt.Fprintf(w, "secret\t%s\t(hidden)\n", name)
	}
	for _, name := range slices.Sorted(maps.Keys(v.Logins)) {
		fmt.Fprintf(w, "login\t%s\t(hidden)\n", name)
	}
	if s := v.Site; s != (cluster.StackSite{}) {
		fmt.Fprintf(w, "host name\t%s\t%s\n", s.HostName, display.Cell(strings.TrimSuffix(fmt.Sprintf("%s:%d", s.Service, s.Port), ":0")))
	}
	if v.Backup != "" {
		fmt.Fprintf(w, "backup\t\t%s\n", display.Cell(v.Backup))
	}
	return w.Flush()
}

func addJSONFlag(flags *pflag.FlagSet, format *string) {
	flags.StringVar(format, "format", "table", `Format of the list: "table" or "json"`)
}

func checkJSONFlag(format string) error {
	if format != "" && format != "table" && format != "json" {
		return errs.Invalidf(`invalid format %q: write "table" or "json"`, format)
	}
	return nil
}
