package cli

import (
	"io"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/servicecmd"
)

// addCommands adds commands to the root: only those that args may refer to, or all of them for help and completion.
// Creating all commands takes longer than running `version`.
func (inv Invocation) addCommands(root *cobra.Command, docker *command.DockerCli, args []string) {
	if len(args) == 0 && root.Flags().Changed("version") && !root.PersistentFlags().Changed("help") {
		return
	}
	word := typedWord(args)
	if inv.stubs {
		if inv.addExtra(root, docker); dockerlib.Child(root, word) != nil {
			return
		}
	}
	if !inv.stubs && (word == "daemon" || word == "machine") { // these run for long, and would keep all other commands in memory
		inv.addExtra(root, docker)
		dockerlib.Tidy(inv.Name, root)
		return
	}
	found := dockerlib.AddCommands(root, docker, word)
	if inv.Build != nil {
		dockerlib.ReplaceBuild(root, docker, inv.Build)
	}
	if stack := dockerlib.Child(root, "stack"); stack != nil && inv.Name == NameSkep && inv.Stacks != nil {
		dockerlib.ReplaceStackCommands(stack, inv.Stacks(docker))
	}
	if inv.Name == NameSkep {
		if !found {
			root.AddCommand(ownCommands(docker)...)
		}
		extendGroups(root, docker)
		if top := dockerlib.Child(root, "top"); top != nil {
			inv.opensPage(top, docker, args)
		}
	}
	if !found && !inv.stubs {
		inv.addExtra(root, docker)
	}
	dockerlib.Tidy(inv.Name, root)
}

// Tree returns all commands for the reference.
func (inv Invocation) Tree() (*cobra.Command, error) {
	docker, err := command.NewDockerCli(command.WithCombinedStreams(io.Discard))
	if err != nil {
		return nil, err
	}
	root, _ := inv.root(docker)
	inv.addCommands(root, docker, nil)
	return root, nil
}

// addExtra adds the commands that docker does not have.
func (inv Invocation) addExtra(root *cobra.Command, docker *command.DockerCli) {
	var extra []*cobra.Command
	for _, build := range inv.Extra {
		extra = append(extra, build())
	}
	if inv.stacks != nil {
		group := inv.stacks(docker)
		if extra = append(extra, group); inv.Name == NameSkep {
			servicecmd.ExtendStack(docker, group)
		}
	}
	if inv.Name == NameSkep {
		if inv.Registry != nil {
			extra = append(extra, inv.Registry(docker))
		}
		if inv.Dashboard != nil {
			extra = append(extra, inv.Dashboard(docker))
		}
	}
	dockerlib.PlainUse(extra)
	for _, c := range extra {
		if c.HasSubCommands() && !c.Runnable() {
			dockerlib.Group(docker, c)
		}
	}
	root.AddCommand(extra...)
}

// typedWord returns the command in the arguments, or the one that a shell completes.
func typedWord(args []string) string {
	if len(args) > 2 && (args[0] == cobra.ShellCompRequestCmd || args[0] == cobra.ShellCompNoDescRequestCmd) {
		args = args[1:]
	}
	if len(args) == 0 {
		return ""
	}
	return args[0]
}
