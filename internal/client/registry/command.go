package registry

import (
	"context"
	"encoding/json"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/display"
)

// loginHelp explains how programs other than the nodes' daemons log in.
const loginHelp = `Log in to the swarm's registry. The daemons of the swarm's nodes need no login, but tools
that connect to the registry directly do. The command creates a password, registers it
through this node's daemon, and saves it in config.json, as docker login does. It works on
every node, and only for users with access to the daemon (root and the group docker).

    skep registry login
    docker manifest inspect localhost:5000/app
    mkdir hub && skep registry ca > hub/ca.crt
    skopeo inspect --cert-dir hub docker://localhost:5000/app
    SSL_CERT_FILE=hub/ca.crt crane digest localhost:5000/app

A tool in a container, such as gantry or shepherd, needs config.json in that container.
It must also name images by a node's address (MANAGER:5000/app), because localhost is the
container itself.

NAME is HOST:PORT. By default, a manager logs in to all names of the registry, and a worker
to localhost:5000. Log in again after the registry has been disabled or updated.`

// Command returns `skep registry` with its subcommands.
func Command(docker command.Cli) *cobra.Command {
	top := &cobra.Command{
		Use: "registry", Short: "Run an image registry for this host or its swarm",
		Args: cli.NoArgs, RunE: command.ShowHelp(docker.Err()),
	}
	add := func(use, short string, run func(context.Context, *registry, []string) error) *cobra.Command {
		c := &cobra.Command{Use: use, Short: short, Args: cli.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
			RunE: func(cmd *cobra.Command, args []string) error {
				r, err := open(cmd.Context(), docker.Client(), docker.Out())
				if err != nil {
					return err
				}
				return run(cmd.Context(), r, args)
			}}
		top.AddCommand(c)
		return c
	}
	var port uint16
	var hosts []string
	addWithSettings := func(name, short string, run func(ctx context.Context, r *registry, given func(flag string) bool) error) (c *cobra.Command) {
		c = add(name+" [OPTIONS]", short, func(ctx context.Context, r *registry, _ []string) error { return run(ctx, r, c.Flags().Changed) })
		c.Flags().Uint16VarP(&port, "port", "p", containerPort, "Published port of the registry")
		c.Flags().StringArrayVar(&hosts, "name", nil, "Another name or address of the registry (may be repeated)")
		return c
	}
	addWithSettings("enable", "Start the registry; in a swarm only its nodes can push and pull",
		func(ctx context.Context, r *registry, given func(string) bool) error {
			return r.start(ctx, port, hosts, given("port") || given("name"))
		})
	update := addWithSettings("update", "Change the port or the names of the registry",
		func(ctx context.Context, r *registry, given func(string) bool) error {
			return r.update(ctx, port, hosts, given)
		})
	update.Long = updateHelp
	update.Flag("port").DefValue = "0" // the help shows no default
	var asJSON *bool
	status := add("status [OPTIONS]", "Show the addresses of the registry and whether it answers",
		func(ctx context.Context, r *registry, _ []string) error {
			if !*asJSON {
				return r.printStatus(ctx)
			}
			s, err := r.status(ctx)
			if err != nil {
				return err
			}
			return json.NewEncoder(r.out).Encode(s)
		})
	asJSON = display.FormatFlag(status)
	login := add("login [NAME...]", "Log in to the swarm's registry, for tools such as skopeo and crane",
		func(ctx context.Context, r *registry, names []string) error {
			return r.login(ctx, docker.ConfigFile(), names)
		})
	login.Long, login.Args = loginHelp, cobra.ArbitraryArgs
	add("ca", "Print the CA certificate of the registry", func(ctx context.Context, r *registry, _ []string) error { return r.printCA(ctx) })
	add("disable", "Stop the registry and keep its images", func(ctx context.Context, r *registry, _ []string) error { return r.stop(ctx, false) })
	add("rm", "Remove the registry and its images", func(ctx context.Context, r *registry, _ []string) error { return r.stop(ctx, true) })
	return top
}
