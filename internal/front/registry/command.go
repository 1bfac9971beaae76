package registry

import (
	"context"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

// loginHelp explains how programs other than the nodes' daemons log in.
const loginHelp = `The swarm's registry serves the daemons of the swarm's nodes. To programs that
ask it themselves it is closed until a user logs in: login makes a password, has
this node's daemon show it to the registry, and keeps it where docker login keeps
others, in config.json. Whoever may use a node's daemon (root and the group docker)
can do that, at every node, and nobody else can.

    skep registry login
    docker manifest inspect localhost:5000/app
    mkdir hub && skep registry ca > hub/ca.crt
    skopeo inspect --cert-dir hub docker://localhost:5000/app
    SSL_CERT_FILE=hub/ca.crt crane digest localhost:5000/app

A program in a container, as gantry and shepherd, needs config.json in the
container, and images by a name that leads to a node from there
(MANAGER:5000/app): localhost is the container itself.

NAME is HOST:PORT; without one a manager takes all names of the registry, a worker
localhost:5000. A registry that is stopped and started wants a new login.`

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
	var start *cobra.Command
	start = add("start [OPTIONS]", "Start the registry; in a swarm only its nodes can push and pull", func(ctx context.Context, r *registry, _ []string) error {
		return r.start(ctx, port, hosts, start.Flags().Changed("port") || len(hosts) > 0)
	})
	start.Flags().Uint16VarP(&port, "port", "p", containerPort, "Published port of the registry")
	start.Flags().StringArrayVar(&hosts, "name", nil, "Another name or address of the registry (may be repeated)")
	add("status", "Show the addresses of the registry and whether it answers", func(ctx context.Context, r *registry, _ []string) error { return r.status(ctx) })
	login := add("login [NAME...]", "Let other programs of this user use the swarm's registry", func(ctx context.Context, r *registry, names []string) error {
		return r.login(ctx, docker.ConfigFile(), names)
	})
	login.Long, login.Args = loginHelp, cobra.ArbitraryArgs
	add("ca", "Print the CA certificate of the registry", func(ctx context.Context, r *registry, _ []string) error { return r.authority(ctx) })
	add("stop", "Stop the registry and keep its images", func(ctx context.Context, r *registry, _ []string) error { return r.stop(ctx, false) })
	add("rm", "Remove the registry and its images", func(ctx context.Context, r *registry, _ []string) error { return r.stop(ctx, true) })
	return top
}
