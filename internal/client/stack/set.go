package stack

import (
	"cmp"
	"context"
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
the secret with its name in the files. Without changes, the command lists all.

A changed value is pending until the next deploy. --apply gives it to the running
services at once, without the project's folder or a build. If they then fail,
the former values run again.`

// EnvReader reads a file of variables as Compose reads .env.
type EnvReader func(file string) (map[string]string, error)

type setFlags struct {
	envFiles, secrets, logins, remove []string
	service, backup                   string
	hosts                             hostFlags
	previews, apply                   bool
	deploy                            runFlags // of --apply, with the format
}

func setCommand(docker command.Cli, readEnv EnvReader) *cobra.Command {
	var f setFlags
	cmd := &cobra.Command{
		Use: "set [OPTIONS] STACK [NAME=VALUE...]", Short: "Set or list the variables and secrets of a stack", Long: setLong,
		Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.run(rawapi.KeepConnections(cmd.Context()), docker, cmd.Flags(), readEnv, args[0], args[1:])
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.envFiles, "env-file", nil, "Set the variables of a file, read as .env is")
	flags.StringArrayVar(&f.secrets, "secret", nil, `Set a secret, as NAME=FILE; the file "-" is stdin`)
	flags.StringArrayVar(&f.logins, "registry-auth", nil, "Let deploys from git use your present login at a registry")
	flags.StringArrayVar(&f.remove, "rm", nil, "Remove the variable, secret or login with a name")
	f.hosts.register(flags)
	flags.StringVar(&f.service, "http-service", "", "SERVICE[:PORT] for the host name (default: the one that publishes a port)")
	flags.StringVar(&f.backup, "backup", "", `Back up the stack's named volumes on a schedule, such as @daily; "" removes it`)
	flags.BoolVar(&f.previews, "previews", false, "Set or list the values of the stack's previews instead")
	flags.BoolVar(&f.apply, "apply", false, "Give the pending values to the running services, and wait until they are ready")
	f.deploy.addAccepting(flags, "Accept the risks of --apply")
	flags.StringVar(&f.deploy.format, "format", "table", `"json" prints the list, or the revision of --apply, as JSON`)
	return cmd
}

func (f *setFlags) run(ctx context.Context, docker command.Cli, flags *pflag.FlagSet, readEnv EnvReader, stack string, pairs []string) error {
	if !stackName.MatchString(stack) {
		return errs.Invalidf("the first argument must be the name of a stack")
	}
	if f.apply && f.previews {
		return errs.Invalidf("--apply is for one stack: run 'skep stack set PREVIEW --apply' for each preview")
	}

	docker, err := f.deploy.withFormat(docker)
	if err != nil {
		return err
	}

	old, err := readValues(ctx, docker.Client(), stack, f.previews)
	if err != nil {
		return err
	}

	hosts, err := f.hosts.change(ctx, docker, stack, old.Site, f.previews)
	if err != nil {
		return err
	}

	c := skepapi.ValuesChange{Previews: f.previews, Variables: map[string]*string{}, Secrets: map[string]*[]byte{}, Logins: map[string]*[]byte{}}
	if flags.Changed("backup") {
		c.Backup = &f.backup
	}
	err = cmp.Or(f.addRemovals(&c, old), f.addVariables(&c, readEnv, pairs), f.addSecrets(&c, docker), f.addSite(&c, flags, old.Site, hosts.own))
	if err != nil {
		return err
	}

	changes := len(c.Variables)+len(c.Secrets)+len(c.Logins) > 0 || c.Site != nil || c.Backup != nil
	if changes && f.apply && old.Deployed { // a value that is refused would keep the next deploy back
		d, err := planValues(ctx, docker.Client(), stack, c)
		if err != nil {
			return fmt.Errorf("nothing was saved: %w", err)
		}

		f.deploy.decideByHand(docker, false /* strict */, cluster.ByValues)
		if err := f.deploy.review(ctx, d.Risks); err != nil {
			return err
		}
	}
	if changes {
		if err := rawapi.CallJSON(ctx, docker.Client(), "POST", pathOf(stack, "values"), c, nil); err != nil {
			return err
		}
	}
	if err := hosts.send(ctx, docker, old.Site.HostName); err != nil {
		return err
	}

	switch {
	case changes:
		return f.afterChange(ctx, docker, stack, c)
	case f.apply:
		return f.deploy.applyAll(ctx, docker, stack, old, nil)
	case hosts.changesSettings():
		return nil
	}

	return f.list(ctx, docker, stack, old)
}

// afterChange applies a change that has been stored, or says when it takes effect.
func (f *setFlags) afterChange(ctx context.Context, docker command.Cli, stack string, c skepapi.ValuesChange) error {
	if f.previews {
		fmt.Fprintln(docker.Out(), "Saved. A preview gets this with its next commit, or with 'skep stack set PREVIEW --apply'.")
		return nil
	}

	now, err := readValues(ctx, docker.Client(), stack, false)
	if err != nil {
		return err
	}
	if !now.Deployed {
		return f.reportUndeployed(ctx, docker, stack, now)
	}

	fmt.Fprintln(docker.Out(), "Saved.")
	unused := slices.DeleteFunc(pendingNames(now.Pending, skepapi.Unused), func(name string) bool {
		return c.Variables[name] == nil && c.Secrets[name] == nil
	})
	if len(unused) > 0 {
		fmt.Fprintln(docker.Out(), "The files that are deployed do not use:", strings.Join(unused, ", "))
	}

	if f.apply {
		return f.deploy.applyAll(ctx, docker, stack, now, &c)
	}
	printPending(docker.Out(), stack, now)

	return nil
}

// reportUndeployed says when a stack without a live revision gets its values. That fails --apply, unless nothing runs.
func (f *setFlags) reportUndeployed(ctx context.Context, docker command.Cli, stack string,
	in skepapi.DeployInput,
) error {
	deployed, err := countStacks(ctx, docker.Client())
	isEmpty := err == nil && deployed[stack] == 0

	switch {
	case isEmpty && !in.Follows: // the name may be mistyped
		fmt.Fprintf(docker.Out(), "Saved. There is no stack %s yet: it gets this with its first deploy.\n", stack)
	case f.apply && !isEmpty:
		return notWorking("saved, but not applied: the stack has no revision, and needs " + nextDeploy(stack, in))
	default:
		fmt.Fprintf(docker.Out(), "Saved. The stack gets this with %s.\n", nextDeploy(stack, in))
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

func (f *setFlags) addSite(c *skepapi.ValuesChange, flags *pflag.FlagSet, site cluster.StackSite, hostName *string) error {
	if hostName != nil {
		c.Site, site.HostName = &site, *hostName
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

// list prints the values and settings of a stack.
func (f *setFlags) list(ctx context.Context, docker command.Cli, stack string, v skepapi.DeployInput) (err error) {
	var settings skepapi.StackSettings
	if !f.previews {
		if settings, err = readSettings(ctx, docker, stack); err != nil {
			return err
		}
	}

	if f.deploy.result != nil {
		return f.deploy.printResult(struct {
			cluster.StackValues
			Pending  []skepapi.PendingValue `json:",omitempty"`
			Settings skepapi.StackSettings  `json:",omitzero"`
		}{v.StackValues, v.Pending, settings})
	}

	w := display.Table(docker.Out(), "KIND\tNAME\tVALUE\tSTATE")
	for _, name := range slices.Sorted(maps.Keys(v.Variables)) {
		value := display.Cell(strings.ReplaceAll(v.Variables[name], "\n", `\n`))
		fmt.Fprintf(w, "variable\t%s\t%s\t%s\n", name, value, stateOfValue(v, skepapi.KindVariable, name))
	}
	for _, name := range slices.Sorted(maps.Keys(v.Secrets)) {
		fmt.Fprintf(w, "secret\t%s\t(hidden)\t%s\n", name, stateOfValue(v, skepapi.KindStoredSecret, name))
	}
	for _, p := range v.Pending {
		if _, listed := v.Variables[p.Name]; p.Name == cluster.HostVariable && !listed && v.Has(p) {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", p.Kind, p.Name, v.Site.HostName, p.Reason.Describe())
		}
		if !v.Has(p) {
			fmt.Fprintf(w, "%s\t%s\t(removed)\t%s\n", p.Kind, p.Name, p.Reason.Describe())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(v.Logins)) {
		fmt.Fprintf(w, "login\t%s\t(hidden)\t\n", name)
	}

	if s := v.Site; s != (cluster.StackSite{}) {
		service := display.Cell(strings.TrimSuffix(fmt.Sprintf("%s:%d", s.Service, s.Port), ":0"))
		fmt.Fprintf(w, "host name\t%s\t%s\t%s\n", s.HostName, service, stateOfValue(v, skepapi.KindHostName, ""))
	}
	printSettings(w, settings)
	if v.Backup != "" {
		fmt.Fprintf(w, "backup\t\t%s\t%s\n", display.Cell(v.Backup), stateOfValue(v, skepapi.KindBackup, ""))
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
