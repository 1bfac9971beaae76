// Package cli assembles the command line and runs it: docker/cli as a library, with the name and the additional
// commands of skep. Each group of commands is a package below it. They use the Engine API only, so that other clients
// can do the same. cmd/skep adds the commands that do not use the API, such as daemon and machine.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	cliflags "github.com/docker/cli/cli/flags"
	cliversion "github.com/docker/cli/cli/version"
	"github.com/moby/term"
	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/sshcontext"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/client/sshconn"
	"github.com/skep-dev/skep/internal/sanitize"
)

// DefaultHost is the address of the daemon if the user sets none.
const DefaultHost = "unix:///run/skep/skep.sock"

// The names of the command line. Hints contain the name by which the program was called.
const (
	NameSkep   = "skep"
	NameDocker = dockerlib.Name
)

// Invocation is one run of the command line.
type Invocation struct {
	Name    string // NameSkep or NameDocker
	Args    []string
	Version string
	Commit  string
	Built   string // RFC 3339, or empty
	// Extra return the commands that the program adds.
	Extra []func() *cobra.Command
	// Stacks returns commands that replace or join docker's stack commands, except if the program is called as docker.
	Stacks func(command.Cli) []*cobra.Command
	// Registry returns the command of that name, which docker does not have.
	Registry func(command.Cli) *cobra.Command
	// Dashboard returns the command of that name, which docker does not have.
	Dashboard func(command.Cli) *cobra.Command
	// Build returns the command of that name. If it is nil, docker's is used.
	Build func(command.Cli) *cobra.Command
	// Page is what skep's command top shows without arguments.
	Page Page

	stubs  bool                             // see Stubs
	stacks func(command.Cli) *cobra.Command // of a program without docker's stack commands

	Stdin  io.ReadCloser
	Stdout io.Writer
	Stderr io.Writer
	// Dial connects to the daemon, and Signals interrupts the command. If they are nil, the sockets and the signals of
	// the process are used.
	Dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	Signals chan os.Signal
	// Network is how commands check sites. If it is nil, that of the process is used.
	Network *reach.Network
}

// Run runs one command line with the standard streams of the process and returns the exit code.
func Run(ctx context.Context, inv Invocation) int {
	inv.Stdin, inv.Stdout, inv.Stderr = term.StdStreams()
	return inv.Run(ctx)
}

// signalled is the cause of a context that a signal cancelled.
type signalled struct{ signal os.Signal }

func (signalled) Error() string { return "" }

// Run runs the command line and returns its exit code.
func (inv Invocation) Run(ctx context.Context) int {
	ctx, stop := inv.notifyContext(ctx)
	defer stop()
	ctx, logout := sshconn.WithLogins(ctx)
	defer logout()
	err := inv.run(reach.WithNetwork(ctx, cmp.Or(inv.Network, reach.System())))
	if err == nil || errdefs.IsCanceled(err) && !errors.As(err, &signalled{}) {
		return exitcode.OK
	}
	if msg := dockerlib.WithoutSSHHost(err.Error()); msg != "" {
		msg = sanitize.Text(msg) // it may quote the output of a container
		fmt.Fprintln(inv.Stderr, dockerlib.Hint(inv.Name, msg)+inv.whereDaemon(msg))
	}
	return exitCode(err)
}

// notifyContext cancels the context at the first SIGINT or SIGTERM, with the signal as the cause. Later signals
// have their default effect unless they are handled elsewhere.
func (inv Invocation) notifyContext(ctx context.Context) (context.Context, func()) {
	ch := inv.Signals
	if ch == nil {
		ch = make(chan os.Signal, 1)
		signal.Notify(ch, os.Interrupt, syscall.SIGTERM)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-ctx.Done():
		case sig := <-ch:
			cancel(signalled{sig})
		}
		signal.Stop(ch)
	}()
	return ctx, func() { cancel(nil) }
}

// exitCode returns the same exit code as docker: the status of the error, 128 plus the signal, or 1.
func exitCode(err error) int {
	var sig signalled
	if errors.As(err, &sig) {
		if s, ok := sig.signal.(syscall.Signal); ok {
			return exitcode.Signal + int(s)
		}
		return exitcode.Failed
	}
	var st dockercli.StatusError
	if errors.As(err, &st) && st.StatusCode != 0 {
		return st.StatusCode
	}
	return exitcode.Failed
}

func (inv Invocation) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	cliversion.Version, cliversion.GitCommit = inv.Version, inv.Commit
	cliversion.BuildTime = cmp.Or(inv.Built, cliversion.BuildTime)
	docker, err := command.NewDockerCli(
		command.WithBaseContext(ctx), command.WithInputStream(inv.Stdin),
		command.WithOutputStream(inv.Stdout), command.WithErrorStream(inv.Stderr),
	)
	if err != nil {
		return err
	}
	logrus.SetOutput(docker.Err())
	if inv.Dial != nil {
		if err := dockerlib.UseDialer(docker, inv.Dial); err != nil {
			return err
		}
	}

	root, opts := inv.root(docker)
	top := dockercli.NewTopLevelCommand(root, docker, opts, root.Flags())
	top.SetArgs(inv.Args)
	cmd, args, err := top.HandleGlobalFlags()
	if err != nil {
		return err
	}
	inv.addCommands(root, docker, args)
	if err := inv.execIfStub(root, args); err != nil {
		return err
	}
	if err := top.Initialize(inv.selectDaemon(cmd, opts)); err != nil {
		return err
	}
	endSSH, err := sshcontext.Use(ctx, docker, cmd, args)
	if err != nil {
		return err
	}
	defer endSSH()
	if err := dockerlib.ExecPlugin(inv.Name, cmd, inv.Args, args, docker, opts.Hosts); err != nil {
		return err
	}
	end, err := dockerlib.WrapOutput(inv.Name, cmd, args, docker, inv.Stdout)
	if err != nil {
		return err
	}
	defer end()

	if typed, _, err := cmd.Find(args); err == nil && inv.Name == NameSkep {
		dockerlib.AcceptDays(typed)
		if !worksWithAnyDaemon(typed, args) {
			if err := refuseOldDaemon(docker, cancel); err != nil {
				return err
			}
		}
	}

	// A command may ignore that the first signal has cancelled its context. Two more signals then end the process.
	if inv.Signals == nil {
		go exitAfterThree(ctx, docker)
	}

	cmd.SetArgs(args)
	err = cmd.ExecuteContext(ctx)
	if old, found := errors.AsType[*oldDaemonError](context.Cause(ctx)); found {
		return old
	}

	return dockerlib.Suggest(inv.Name, cmd, err)
}

// exitAfterThree restores the terminal and ends the process at the third signal. The first one cancels ctx.
func exitAfterThree(ctx context.Context, docker command.Streams) {
	<-ctx.Done()
	if !errors.As(context.Cause(ctx), &signalled{}) {
		return
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	<-signals
	<-signals
	fmt.Fprint(docker.Err(), "\ngot 3 SIGTERM/SIGINTs, forcefully exiting\n")
	docker.In().RestoreTerminal()
	docker.Out().RestoreTerminal()
	docker.Err().RestoreTerminal()
	os.Exit(exitcode.Failed)
}

// selectDaemon returns the option that selects the daemon: by --context, --host, DOCKER_HOST or the current docker
// context. If none is set, it is $SKEP_HOST or DefaultHost.
func (inv Invocation) selectDaemon(cmd *cobra.Command, opts *cliflags.ClientOptions) command.CLIOption {
	return command.WithContextResolver(func(docker *command.DockerCli) (string, error) {
		name, err := cmd.Flags().GetString("context")
		if err != nil || name != "" {
			return name, err
		}
		if docker.CurrentContext() == command.DefaultContextName && len(opts.Hosts) == 0 &&
			opts.TLSOptions == nil && os.Getenv("DOCKER_HOST") == "" {
			opts.Hosts = []string{hostFromEnv()}
		}
		return "", nil // docker/cli resolves the context itself
	})
}

// hostFromEnv returns $SKEP_HOST, or DefaultHost if it is not set.
func hostFromEnv() string {
	if h := os.Getenv("SKEP_HOST"); h != "" {
		return h
	}
	return DefaultHost
}

// gettingStarted has the main commands of the pages in docs/start.
const gettingStarted = `Getting Started:
  node add            Install skep on servers and add them to a swarm
  stack add           Add a database to a project
  stack deploy        Build and deploy a repository or a Compose project
  stack set           Give a stack variables or a host name
  exec                Run a command in a task
  stack restart       Restart the services of a stack
  service scale       Choose the number of replicas
  backup target add   Choose where backups are stored
  backup run          Make a backup now
  alert receiver add  Choose where alerts are sent
  status              Show whether the swarm and its sites work
  stack follow        Deploy each commit of a git branch
  stack history       List the revisions of a stack
  stack rollback      Return to an earlier revision
  stack copy          Give staging the data of production
  stack promote       Run a tested revision in another stack
  requests            List failed and slow requests
  node recover        Bring back the services of a lost node
  dashboard           Open the web dashboard`

// root returns the root command, without subcommands, and the options that its global flags set.
func (inv Invocation) root(docker *command.DockerCli) (*cobra.Command, *cliflags.ClientOptions) {
	root := &cobra.Command{
		Use:              inv.Name + " [OPTIONS] COMMAND [ARG...]",
		Short:            "A container engine and orchestrator, for one host or a swarm",
		SilenceUsage:     true,
		SilenceErrors:    true,
		TraverseChildren: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return command.ShowHelp(docker.Err())(cmd, args)
			}
			return fmt.Errorf("%[1]s: unknown command: %[1]s %[2]s\n\nRun '%[1]s --help' for more information", inv.Name, args[0])
		},
		Version:               fmt.Sprintf("%s, build %s", inv.Version, inv.Commit),
		DisableFlagsInUseLine: true,
		CompletionOptions:     cobra.CompletionOptions{HiddenDefaultCmd: true},
	}
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	root.SetIn(docker.In())
	root.SetOut(docker.Out())
	root.SetErr(docker.Err())
	opts := dockerlib.SetUp(root, docker)
	if inv.Name == NameSkep {
		root.SetVersionTemplate("skep version {{.Version}}\n")
		dockerlib.BeginHelpWith(root, gettingStarted)
	}
	root.Flags().BoolP("version", "v", false, "Print version information and quit")
	return root, opts
}

// whereDaemon returns a hint on how to start a daemon if the error msg says that none runs on this host, or "".
func (inv Invocation) whereDaemon(msg string) string {
	if inv.Name == NameDocker || !strings.Contains(msg, "failed to connect to the docker API at "+DefaultHost+";") {
		return ""
	}
	return `

No skep daemon answers on this host. Start one with 'skep daemon', or talk to a
machine made with 'skep machine create NAME': eval $(skep machine env NAME)`
}

// NameOf returns the name to use in hints for the name by which the program was called.
func NameOf(called string) string {
	if filepath.Base(called) == NameDocker {
		return NameDocker
	}
	return NameSkep
}
