package sshcontext

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/docker/cli/cli/command"
	cliversion "github.com/docker/cli/cli/version"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/client/stack"
)

// HostFlags are the flags that `node add`, `swarm upgrade` and `migrate run` share.
type HostFlags struct {
	Packages   hosts.Packages
	Yes        bool
	dryRun     bool
	NewContext string // the context that the command writes, or ""
}

// errDryRun ends a command after its plan.
var errDryRun = errors.New("dry run")

// Add adds the flags to a command.
func (f *HostFlags) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.Packages.From, "packages", "",
		"Directory or URL with the packages, SHA256SUMS and SHA256SUMS.sig (default: this build's programs, or its published release)")
	flags.StringVar(&f.Packages.KeyFile, "key", "", "File with the SSH public key that has signed the packages (default: skep's release key)")
	flags.BoolVar(&f.dryRun, "dry-run", false, "Check the hosts, print the plan and change nothing")
	flags.BoolVarP(&f.Yes, "yes", "y", false, "Do not ask for confirmation on a terminal")
	cmd.DisableFlagsInUseLine, cmd.ValidArgsFunction = true, cobra.NoFileCompletions
}

// Options returns the options for work on the hosts in args, with the swarm of the current context.
func (f *HostFlags) Options(docker *command.DockerCli, args []string) hosts.Options {
	f.Packages.Version = cliversion.Version
	current, _ := readSwarmContext(docker, docker.CurrentContext())
	return hosts.Options{
		Hosts: args, Packages: f.Packages, Out: docker.Out(), Current: docker.Client, Addresses: current.Addresses,
		// A local socket need not answer: it may be a stopped Docker Desktop's.
		Chosen:  !strings.HasPrefix(current.Endpoint, "unix:") && !strings.HasPrefix(current.Endpoint, "npipe:"),
		Confirm: func(ctx context.Context) error { return f.Confirm(ctx, docker) },
		Remember: func(ctx context.Context, manager client.APIClient, addresses map[string]string) error {
			if f.NewContext == "" && manager.DaemonHost() != dockerlib.SSHHost { // the swarm is not that of the current context
				return nil
			}
			return Remember(ctx, docker, cmp.Or(f.NewContext, docker.CurrentContext()), manager, addresses)
		},
	}
}

// Confirm ends a dry run, and asks a user at a terminal whether to continue.
func (f *HostFlags) Confirm(ctx context.Context, docker command.Cli) error {
	if f.dryRun {
		return errDryRun
	}
	if f.Yes || !docker.In().IsTerminal() {
		return nil
	}
	return stack.Confirm(ctx, docker)
}

// IgnoreDryRun returns err, or nil if it is errDryRun.
func IgnoreDryRun(err error) error {
	if errors.Is(err, errDryRun) {
		return nil
	}
	return err
}
