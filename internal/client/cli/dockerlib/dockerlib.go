// Package dockerlib has all that depends on how docker/cli is built inside: its tree of commands, the types of its
// flags, its texts, its plugins, and the requests that its commands make. Check this package when you upgrade
// docker/cli. Other packages change docker's commands only with the functions here.
package dockerlib

import (
	"reflect"
	"regexp"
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
	cliflags "github.com/docker/cli/cli/flags"
	"github.com/spf13/cobra"
)

// SetUp gives a root command docker's global flags and help, and the corrections of docker's commands that apply under
// both names. It returns the options that the global flags set.
func SetUp(root *cobra.Command, docker *command.DockerCli) *cliflags.ClientOptions {
	opts, _ := dockercli.SetupRootCommand(root)
	delete(root.Annotations, "additionalHelp") // it names Docker's website
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := checkSupported(cmd, docker); err != nil {
			return err
		}
		applyPublishAddresses(cmd, docker)
		if err := applyMaxConcurrent(cmd, docker); err != nil {
			return err
		}
		pinNewImage(cmd, docker)
		acceptTaskIDs(cmd, docker)
		applyPublishRemovals(cmd, docker)
		resolveRemovals(cmd, docker)
		sanitizeStatuses(cmd, docker)
		return nil
	}
	checkBeforeParsing(root, docker)
	addPluginsToHelp(root, docker)
	return opts
}

// AddCommands adds docker's commands to the root, until it has found the one that word names.
func AddCommands(root *cobra.Command, docker command.Cli, word string) (found bool) {
	for _, build := range likelyFirst(dockerCommands(), word) {
		c := build(docker)
		root.AddCommand(c)
		if found = !omittedCommands[word] && (c.Name() == word || c.HasAlias(word)); found {
			break
		}
	}
	return found
}

// PlainUse makes cobra print usage lines without additions, as docker does.
func PlainUse(all []*cobra.Command) {
	for _, c := range all {
		c.DisableFlagsInUseLine = true
		PlainUse(c.Commands())
	}
}

// SSHHost is the name that docker's client gives to any daemon behind ssh.
const SSHHost = "http://docker.example.com"

// WithoutSSHHost removes the words about SSHHost from a message. The errors of sshDialer name the real host.
func WithoutSSHHost(message string) string {
	host := regexp.QuoteMeta(SSHHost)
	return regexp.MustCompile(`(error during connect: )?\w+ "`+host+`[^"]*": |the daemon at `+host+": ").ReplaceAllString(message, "")
}

// dockerCommands returns the constructors of docker's commands. The library's package commands would also
// link `manifest`, which skep leaves out, and with it a second registry client. So if a release of the
// library adds a group, import its package above. The package of stacks is imported by internal/commandtree,
// because it compiles JSON schemas when a program starts.
//
//go:linkname dockerCommands github.com/docker/cli/internal/commands.Commands
func dockerCommands() []func(command.Cli) *cobra.Command

// ReplaceBuild replaces docker's command build, which uses the API of the classic builder.
func ReplaceBuild(root *cobra.Command, docker command.Cli, build func(command.Cli) *cobra.Command) {
	for _, group := range append([]*cobra.Command{root}, root.Commands()...) {
		if old := Child(group, "build"); old != nil {
			group.RemoveCommand(old)
			group.AddCommand(build(docker))
		}
	}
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
