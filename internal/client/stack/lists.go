package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/formatter"
	"github.com/docker/cli/cli/command/idresolver"
	"github.com/docker/cli/cli/command/service"
	taskcli "github.com/docker/cli/cli/command/task"
	cliflags "github.com/docker/cli/cli/flags"
	"github.com/docker/cli/opts"
	"github.com/fvbommel/sortorder"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/compose"
)

// Lists returns commands with the options and the output of Docker's that list stacks. Docker's
// package links a JSON schema library, which compiles schemas whenever a program starts. So the
// small program uses these, and the full program Docker's.
func Lists(docker command.Cli) []*cobra.Command {
	return []*cobra.Command{lsCommand(docker), psCommand(docker), servicesCommand(docker)}
}

func lsCommand(docker command.Cli) *cobra.Command {
	format := ""
	c := &cobra.Command{
		Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List stacks", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			stacks, err := countStacks(cmd.Context(), docker.Client())
			if err != nil {
				return err
			}
			return printStacks(docker, stacks, format)
		},
	}
	c.Flags().StringVar(&format, "format", "", cliflags.FormatHelp)
	return c
}

// countStacks returns the number of services of each stack.
func countStacks(ctx context.Context, api client.ServiceAPIClient) (map[string]int, error) {
	all, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: make(client.Filters).Add("label", compose.LabelStack)})
	if err != nil {
		return nil, err
	}
	stacks := map[string]int{}
	for _, s := range all.Items {
		stacks[s.Spec.Labels[compose.LabelStack]]++
	}
	return stacks, nil
}

// row is a stack as `ls` shows it. Its methods are the fields of templates.
type row struct {
	formatter.HeaderContext
	name     string
	services int
}

func (r *row) Name() string                 { return r.name }
func (r *row) Services() string             { return strconv.Itoa(r.services) }
func (r *row) MarshalJSON() ([]byte, error) { return formatter.MarshalJSON(r) }

func printStacks(docker command.Cli, stacks map[string]int, format string) error {
	if format == "" || format == formatter.TableFormatKey {
		format = "table {{.Name}}\t{{.Services}}"
	}
	header := formatter.HeaderContext{Header: formatter.SubHeaderContext{"Name": formatter.NameHeader, "Services": "SERVICES"}}
	to := formatter.Context{Output: docker.Out(), Format: formatter.Format(format)}
	return to.Write(&row{HeaderContext: header}, func(show func(formatter.SubContext) error) error {
		for _, name := range slices.SortedFunc(maps.Keys(stacks), sortorder.NaturalCompare) {
			if err := show(&row{name: name, services: stacks[name]}); err != nil {
				return err
			}
		}
		return nil
	})
}

func psCommand(docker command.Cli) *cobra.Command {
	var noTrunc, noResolve, quiet bool
	format, filter := "", opts.NewFilterOpt()
	c := &cobra.Command{
		Use: "ps [OPTIONS] STACK", Short: "List the tasks in the stack", Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			of, err := filterOf(filter, args[0])
			if err != nil {
				return err
			}
			tasks, err := docker.Client().TaskList(cmd.Context(), client.TaskListOptions{Filters: of})
			if err != nil {
				return err
			}
			if len(tasks.Items) == 0 {
				return fmt.Errorf("nothing found in stack: %s", args[0])
			}
			if format == "" {
				format = taskcli.DefaultFormat(docker.ConfigFile(), quiet)
			}
			return taskcli.Print(cmd.Context(), docker, tasks, idresolver.New(docker.Client(), noResolve), !noTrunc, quiet, format)
		},
	}
	f := c.Flags()
	f.BoolVar(&noTrunc, "no-trunc", false, "Do not truncate output")
	f.BoolVar(&noResolve, "no-resolve", false, "Do not map IDs to Names")
	f.VarP(&filter, "filter", "f", "Filter output based on conditions provided")
	f.BoolVarP(&quiet, "quiet", "q", false, "Only display task IDs")
	f.StringVar(&format, "format", "", cliflags.FormatHelp)
	return c
}

func servicesCommand(docker command.Cli) *cobra.Command {
	quiet, format, filter := false, "", opts.NewFilterOpt()
	c := &cobra.Command{
		Use: "services [OPTIONS] STACK", Short: "List the services in the stack", Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			of, err := filterOf(filter, args[0])
			if err != nil {
				return err
			}
			all, err := docker.Client().ServiceList(cmd.Context(), client.ServiceListOptions{Filters: of, Status: !quiet})
			if err != nil {
				return err
			}
			if len(all.Items) == 0 {
				fmt.Fprintln(docker.Err(), "Nothing found in stack:", args[0])
				return nil
			}
			slices.SortFunc(all.Items, func(a, b swarm.Service) int { return sortorder.NaturalCompare(a.Spec.Name, b.Spec.Name) })
			if format == "" && !quiet {
				format = docker.ConfigFile().ServicesFormat
			}
			if format == "" {
				format = formatter.TableFormatKey
			}
			return service.ListFormatWrite(formatter.Context{Output: docker.Out(), Format: service.NewListFormat(format, quiet)}, all)
		},
	}
	f := c.Flags()
	f.BoolVarP(&quiet, "quiet", "q", false, "Only display IDs")
	f.StringVar(&format, "format", "", cliflags.FormatHelp)
	f.VarP(&filter, "filter", "f", "Filter output based on conditions provided")
	return c
}

// filterOf returns the filters of a command with the stack added.
func filterOf(filter opts.FilterOpt, stack string) (client.Filters, error) {
	if err := checkName(stack); err != nil {
		return nil, err
	}
	return filter.Value().Add("label", compose.LabelStack+"="+stack), nil
}
