package cli

import (
	"io"
	"reflect"
	"runtime"
	"slices"
	"strings"
	_ "unsafe" // for linkname

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	_ "github.com/docker/cli/cli/command/builder"
	_ "github.com/docker/cli/cli/command/checkpoint"
	_ "github.com/docker/cli/cli/command/config"
	_ "github.com/docker/cli/cli/command/container"
	_ "github.com/docker/cli/cli/command/context"
	_ "github.com/docker/cli/cli/command/image"
	_ "github.com/docker/cli/cli/command/network"
	_ "github.com/docker/cli/cli/command/node"
	_ "github.com/docker/cli/cli/command/plugin"
	_ "github.com/docker/cli/cli/command/registry"
	_ "github.com/docker/cli/cli/command/secret"
	_ "github.com/docker/cli/cli/command/service"
	_ "github.com/docker/cli/cli/command/swarm"
	_ "github.com/docker/cli/cli/command/system"
	_ "github.com/docker/cli/cli/command/volume"
	"github.com/spf13/cobra"
)

// dockerCommands returns the constructors of docker's commands. The library's package commands would also
// link `manifest`, which skep leaves out, and with it a second registry client. So if a release of the
// library adds a group, import its package above. The package of stacks is imported by internal/commandtree,
// because it compiles JSON schemas when a program starts.
//
//go:linkname dockerCommands github.com/docker/cli/internal/commands.Commands
func dockerCommands() []func(command.Cli) *cobra.Command

// addCommands adds commands to the root: only those that args may refer to, or all of them for help and completion.
// Creating all commands takes longer than running `version`.
func (inv Invocation) addCommands(root *cobra.Command, docker *command.DockerCli, args []string) {
	if len(args) == 0 && root.Flags().Changed("version") && !root.PersistentFlags().Changed("help") {
		return
	}
	word, found := typedWord(args), false
	if inv.stubs {
		if inv.addExtra(root, docker); child(root, word) != nil {
			return
		}
	}
	if !inv.stubs && (word == "daemon" || word == "machine") { // these run for long, and would keep all other commands in memory
		inv.addExtra(root, docker)
		inv.tidy(root)
		return
	}
	for _, build := range likelyFirst(dockerCommands(), word) {
		c := build(docker)
		root.AddCommand(c)
		if found = !omittedCommands[word] && (c.Name() == word || c.HasAlias(word)); found {
			break
		}
	}
	inv.replaceBuild(root, docker)
	if stack := child(root, "stack"); stack != nil && inv.Name == NameSkep && inv.Stacks != nil {
		inv.Stacks(docker, stack, call)
	}
	if inv.Name == NameSkep {
		if !found {
			root.AddCommand(ownCommands(docker)...)
		}
		extendGroups(root, docker)
		if top := child(root, "top"); top != nil {
			inv.opensPage(top, docker, args)
		}
	}
	if !found && !inv.stubs {
		inv.addExtra(root, docker)
	}
	inv.tidy(root)
}

// replaceBuild replaces docker's command build, which uses the API of the classic builder.
func (inv Invocation) replaceBuild(root *cobra.Command, docker command.Cli) {
	if inv.Build == nil {
		return
	}
	for _, group := range append([]*cobra.Command{root}, root.Commands()...) {
		if old := child(group, "build"); old != nil {
			group.RemoveCommand(old)
			group.AddCommand(inv.Build(docker))
		}
	}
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
		extra = append(extra, inv.stacks(docker))
	}
	if inv.Name == NameSkep {
		if inv.Registry != nil {
			extra = append(extra, inv.Registry(docker))
		}
		if inv.Dashboard != nil {
			page := inv.Dashboard(docker)
			if !inv.stubs {
				page.AddCommand(dashboardEnableCommand(docker))
			}
			extra = append(extra, page)
		}
	}
	plainUse(extra)
	for _, c := range extra {
		if c.HasSubCommands() && !c.Runnable() { // an unknown subcommand is an error, as in docker's groups
			c.Args, c.RunE = dockercli.NoArgs, command.ShowHelp(docker.Err())
		}
	}
	root.AddCommand(extra...)
}

// child returns the subcommand of that name, or nil.
func child(group *cobra.Command, name string) *cobra.Command {
	for _, c := range group.Commands() {
		if c.Name() == name {
			return c
		}
	}
	return nil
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

// likelyFirst sorts the constructors of commands so that the one for word is early: most have the name of
// their command. It only saves time.
func likelyFirst(all []func(command.Cli) *cobra.Command, word string) []func(command.Cli) *cobra.Command {
	var named, legacy, others []func(command.Cli) *cobra.Command
	for _, build := range all {
		switch name := runtime.FuncForPC(reflect.ValueOf(build).Pointer()).Name(); {
		case strings.HasSuffix(strings.ToLower(name), ".new"+word+"command"):
			named = append(named, build)
		case strings.Contains(name, "Legacy"):
			legacy = append(legacy, build)
		default:
			others = append(others, build)
		}
	}
	return slices.Concat(named, legacy, others)
}
