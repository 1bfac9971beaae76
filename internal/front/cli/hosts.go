package cli

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	cliversion "github.com/docker/cli/cli/version"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/front/hosts"
	"github.com/skep-dev/skep/internal/front/stack"
)

// hostFlags are the flags that `node add`, `swarm upgrade` and `migrate run` share.
type hostFlags struct {
	packages    hosts.Packages
	dryRun, yes bool
	newContext  string // the context that the command writes, or ""
}

// errDryRun ends a command after its plan.
var errDryRun = errors.New("dry run")

func (f *hostFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.packages.From, "packages", "",
		"Directory or URL with the packages, SHA256SUMS and SHA256SUMS.sig (default: this build's programs, or its published release)")
	flags.StringVar(&f.packages.KeyFile, "key", "", "File with the SSH public key that has signed the packages (default: skep's release key)")
	flags.BoolVar(&f.dryRun, "dry-run", false, "Check the hosts, print the plan and change nothing")
	flags.BoolVarP(&f.yes, "yes", "y", false, "Do not ask for confirmation on a terminal")
	cmd.DisableFlagsInUseLine, cmd.ValidArgsFunction = true, cobra.NoFileCompletions
}

func (f *hostFlags) options(docker *command.DockerCli, args []string) hosts.Options {
	f.packages.Version = cliversion.Version
	current, _ := readSwarmContext(docker, docker.CurrentContext())
	return hosts.Options{
		Hosts: args, Packages: f.packages, Out: docker.Out(), Current: docker.Client, Addresses: current.Addresses,
		// A local socket need not answer: it may be a stopped Docker Desktop's.
		Chosen:  !strings.HasPrefix(current.Endpoint, "unix:") && !strings.HasPrefix(current.Endpoint, "npipe:"),
		Confirm: func(ctx context.Context) error { return f.confirm(ctx, docker) },
		Remember: func(ctx context.Context, manager client.APIClient, addresses map[string]string) error {
			if f.newContext == "" && manager.DaemonHost() != sshHost { // the swarm is not that of the current context
				return nil
			}
			return rememberSwarm(ctx, docker, cmp.Or(f.newContext, docker.CurrentContext()), manager, addresses)
		},
	}
}

func (f *hostFlags) confirm(ctx context.Context, docker command.Cli) error {
	if f.dryRun {
		return errDryRun
	}
	if f.yes || !docker.In().IsTerminal() {
		return nil
	}
	return stack.Confirm(ctx, docker)
}

// ignoreDryRun returns err, or nil if it is errDryRun.
func ignoreDryRun(err error) error {
	if errors.Is(err, errDryRun) {
		return nil
	}
	return err
}

// borrowFlags adds flags of another command to cmd, which then sets them for both. anySet reports whether the user has
// given one of them.
func borrowFlags(cmd, from *cobra.Command, names ...string) (anySet func() bool) {
	for _, name := range names {
		cmd.Flags().AddFlag(from.Flags().Lookup(name))
	}
	return func() bool { return slices.ContainsFunc(names, cmd.Flags().Changed) }
}

// runOn runs another command against a daemon.
func runOn(ctx context.Context, docker *command.DockerCli, api client.APIClient, cmd *cobra.Command, args ...string) error {
	if err := command.WithAPIClient(api)(docker); err != nil {
		return err
	}
	cmd.SetContext(ctx)
	return cmd.RunE(cmd, args)
}
