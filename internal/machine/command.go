package machine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	flagshelp "github.com/docker/cli/cli/flags"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/errs"
)

// Command returns `skep machine` with its subcommands. $SKEP_MACHINES selects the fleet.
func Command() *cobra.Command {
	top := &cobra.Command{
		Use:   "machine",
		Short: "Run virtual hosts on this machine, to try a swarm",
		Long: "Run virtual hosts on this Linux computer, to try a swarm. Each machine has its own network,\n" +
			"processes, /run, /etc and disk, and runs a skep daemon.\n\n" +
			"Machines are stored in $SKEP_MACHINES (default " + DefaultRoot + "). Machines in\n" +
			"different directories cannot reach each other.",
	}
	top.AddCommand(createCommand(), lsCommand(), envCommand(), ipCommand(), sshCommand(), inspectCommand(),
		eachCommand("stop", "Shut down machines", (*Fleet).Stop),
		eachCommand("start", "Start stopped machines", (*Fleet).Start),
		eachCommand("kill", "Kill machines, as a power failure would", (*Fleet).Kill),
		sidesCommand("partition", "Disconnect machines from all others", (*Fleet).Partition),
		sidesCommand("heal", "Reconnect machines after 'skep machine partition'", (*Fleet).Heal),
		rmCommand(), bootCommand())
	for _, c := range top.Commands() {
		if strings.Contains(c.Use, "NAME") && c.Name() != "create" {
			c.ValidArgsFunction = completeNames
		}
	}
	return top
}

// completeNames completes names of machines that are not on the command line yet. ssh takes one
// name, and then a command.
func completeNames(cmd *cobra.Command, typed []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	if f, err := fleet(); err == nil && (len(typed) == 0 || strings.Contains(cmd.Use, "[NAME...]")) {
		all, _ := f.List()
		for _, m := range all {
			if !slices.Contains(typed, m.Name) {
				names = append(names, m.Name)
			}
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

func fleet() (*Fleet, error) {
	return OpenFleet(cmp.Or(os.Getenv("SKEP_MACHINES"), DefaultRoot))
}

func createCommand() *cobra.Command {
	var opts CreateOptions
	cgroups := ""
	c := &cobra.Command{
		Use: "create [OPTIONS] NAME [NAME...]", Short: "Create machines and start them", Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cgroups != "" && cgroups != "2" {
				return errs.Invalidf("--cgroup-version: only 2 can be chosen")
			}
			opts.Unified = cgroups == "2"
			f, err := fleet()
			if err != nil {
				return err
			}
			for _, name := range args {
				m, err := f.Create(cmd.Context(), name, opts)
				if err != nil {
					return err
				}
				fmt.Fprintf(cmd.OutOrStdout(), "%s is ready at %s\n", m.Name, m.Addr)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "\nTo talk to it, run: eval $(skep machine env %s)\n", args[0])
			return nil
		},
	}
	c.Flags().StringVar(&opts.Daemon, "daemon", "", "Program to run instead of skep's daemon; it must accept the flags of dockerd")
	c.Flags().StringArrayVar(&opts.DaemonArgs, "daemon-arg", nil, "Argument for the machine's daemon (may be repeated)")
	c.Flags().StringVar(&cgroups, "cgroup-version", "",
		"Set to 2 to use only cgroup v2; controllers that the host has in v1 are then unavailable (default: the host's version)")
	return c
}

func lsCommand() *cobra.Command {
	var quiet bool
	var format string
	c := &cobra.Command{
		Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List machines", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f, err := fleet()
			if err != nil {
				return err
			}
			ms, err := f.List()
			if err != nil {
				return err
			}
			if quiet {
				format = "{{.Name}}"
			}
			return f.print(cmd.OutOrStdout(), ms, format)
		},
	}
	c.Flags().BoolVarP(&quiet, "quiet", "q", false, "Only show names")
	c.Flags().StringVar(&format, "format", "", flagshelp.FormatHelp)
	return c
}

func (f *Fleet) describeState(m *Machine) string {
	if m.Side != "" && m.State() == Running {
		return "partitioned"
	}
	return m.State()
}

func (f *Fleet) describeMemory(m *Machine) string {
	n, ok := f.memory(m)
	if !ok || m.State() != Running {
		return "-"
	}
	return units.BytesSize(float64(n))
}

func envCommand() *cobra.Command {
	var unset bool
	c := &cobra.Command{
		Use: "env [OPTIONS] [NAME]", Short: "Print the environment variables for using a machine with skep and docker", Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			out := cmd.OutOrStdout()
			if unset {
				fmt.Fprintln(out, "unset DOCKER_HOST SKEP_MACHINE")
				return nil
			}
			if len(args) == 0 {
				return errs.Invalidf("which machine? Its name is missing; see: skep machine ls")
			}
			f, err := fleet()
			if err != nil {
				return err
			}
			m, err := f.Get(args[0])
			if err != nil {
				return err
			}
			fmt.Fprintf(out, "export DOCKER_HOST='unix://%s'\nexport SKEP_MACHINE='%s'\n# Run: eval $(skep machine env %s)\n",
				strings.ReplaceAll(m.Socket(), "'", `'\''`), m.Name, m.Name)
			return nil
		},
	}
	c.Flags().BoolVarP(&unset, "unset", "u", false, "Print commands that unset the variables")
	return c
}

// oneCommand returns a subcommand that prints information about one machine.
func oneCommand(use, short string, show func(*cobra.Command, *Fleet, *Machine) error) *cobra.Command {
	return &cobra.Command{
		Use: use + " NAME", Short: short, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := fleet()
			if err != nil {
				return err
			}
			m, err := f.Get(args[0])
			if err != nil {
				return err
			}
			return show(cmd, f, m)
		},
	}
}

func ipCommand() *cobra.Command {
	return oneCommand("ip", "Print the address of a machine", func(cmd *cobra.Command, _ *Fleet, m *Machine) error {
		_, err := fmt.Fprintln(cmd.OutOrStdout(), m.Addr)
		return err
	})
}

func inspectCommand() *cobra.Command {
	return oneCommand("inspect", "Print details of a machine", func(cmd *cobra.Command, f *Fleet, m *Machine) error {
		mem, _ := f.memory(m)
		e := json.NewEncoder(cmd.OutOrStdout())
		e.SetIndent("", "    ")
		return e.Encode([]any{struct {
			*Machine
			State, Socket, Log, DataRoot, Bridge, Subnet, Cgroup string
			Memory                                               int64
		}{m, f.describeState(m), m.Socket(), m.LogFile(), m.DataRoot(), f.Bridge, f.Subnet.String(), f.cgroup(m), mem}})
	})
}

// ExitError is the exit code of a command that ran inside a machine.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

func sshCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "ssh NAME [COMMAND] [ARG...]", Short: "Run a command, or a shell, inside a machine", Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := fleet()
			if err != nil {
				return err
			}
			m, err := f.Get(args[0])
			if err != nil {
				return err
			}
			err = m.ssh(args[1:], os.Stdin, cmd.OutOrStdout(), cmd.ErrOrStderr())
			if exit, ok := errors.AsType[*exec.ExitError](err); ok {
				return ExitError(exit.ExitCode())
			}
			return err
		},
	}
	c.Flags().SetInterspersed(false)
	return c
}

// rmCommand returns the command rm. With --all and --force, it also removes the fleet.
func rmCommand() *cobra.Command {
	var force, all bool
	c := &cobra.Command{
		Use: "rm [OPTIONS] [NAME...]", Short: "Remove machines and their disks",
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := fleet()
			if err != nil {
				return err
			}
			if all && force {
				return f.RemoveAll(cmd.Context())
			}
			return each(cmd, args, all, func(f *Fleet, m *Machine) error { return f.Remove(cmd.Context(), m, force) })
		},
	}
	c.Flags().BoolVarP(&force, "force", "f", false, "Remove running machines too")
	c.Flags().BoolVar(&all, "all", false, "All machines, and the network between them")
	return c
}

// bootCommand returns the hidden command that is the first process of a machine.
func bootCommand() *cobra.Command {
	c := oneCommand("boot", "", func(_ *cobra.Command, f *Fleet, m *Machine) error {
		if os.Getpid() != 1 {
			return errs.Invalidf("boot is how a machine starts itself; use: skep machine start %s", m.Name)
		}
		return f.boot(m)
	})
	c.Hidden = true
	return c
}
