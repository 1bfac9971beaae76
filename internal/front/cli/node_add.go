package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/front/hosts"
	"github.com/skep-dev/skep/internal/gateway/route"
)

const nodeAddHelp = `Install skep on hosts through ssh, and join them to the swarm of the current context. If
there is none, they join the swarm of the first host, which is created if necessary.

The command logs in as root, or as a user who may use sudo. It checks the hosts
and prints a plan first. Run it again to complete what is missing.
It refuses hosts that are in another swarm.

With --email it also enables the gateway, which orders certificates from Let's Encrypt,
whose terms of service you thereby accept.`

// nodeAddCommand returns `skep node add`.
func nodeAddCommand(docker *command.DockerCli) *cobra.Command {
	var (
		common   hostFlags
		o        hosts.AddOptions
		name     string
		newSwarm bool
	)
	cmd := &cobra.Command{
		Use: "add [OPTIONS] ssh://USER@HOST [ssh://USER@HOST...]", Short: "Install skep on hosts and add them to a swarm",
		Long: nodeAddHelp, Args: dockercli.RequiresMinArgs(1),
		Example: "skep node add --email ops@example.com ssh://root@a ssh://root@b ssh://root@c",
	}
	common.add(cmd)
	f := cmd.Flags()
	f.StringVar((*string)(&o.Role), "role", "",
		`Role of the hosts that join, "manager" or "worker" (default: manager if the swarm then has three, otherwise worker)`)
	f.StringVar(&o.Advertise, "advertise-addr", "", "Interface or subnet through which the hosts reach each other (default: a private network)")
	f.StringVar(&o.Underlay, "underlay", "", `Encrypted tunnel for all traffic between the hosts of a new swarm ("wireguard")`)
	f.StringVar(&name, "name", "", "Name of the context for the swarm (default: skep-HOST, after the first host)")
	f.BoolVar(&newSwarm, "new-swarm", false, "Do not join the swarm of the current context")
	enable := gatewayEnableCommand(docker)
	wantsGateway := borrowFlags(cmd, enable, "email", "acme-directory", "acme-ca")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !slices.Contains([]swarm.NodeRole{"", swarm.NodeRoleManager, swarm.NodeRoleWorker}, o.Role) {
			return fmt.Errorf("--role: %q is neither manager nor worker", o.Role)
		}
		if o.Underlay != "" && o.Underlay != "wireguard" {
			return fmt.Errorf("--underlay: %q is not wireguard", o.Underlay)
		}
		if o.Options = common.options(docker, args); newSwarm {
			o.Current = nil
		}
		o.NewContext = name != "" && name != docker.CurrentContext()
		if wantsGateway() {
			settings := cluster.GatewaySettings{Format: cluster.GatewayFormat, HTTPPort: 80, HTTPSPort: 443, Routing: route.Defaults()}
			if _, err := applyGatewayFlags(f, &settings); err != nil { // refuse invalid flags before any host is changed
				return err
			}
			o.Also = "The gateway is enabled on ports 80 and 443. If it is already, it gets the given options."
		}
		o.PlanContext = func(hostname, endpoint string) (string, func() error, error) {
			common.newContext = cmp.Or(name, "skep-"+hostname)
			return planContext(docker, common.newContext, endpoint)
		}
		o.Finish = func(ctx context.Context, manager client.APIClient, daemons map[string]client.APIClient) error {
			if err := command.WithAPIClient(manager)(docker); err != nil {
				return err
			}
			if wantsGateway() {
				if err := ensureGateway(ctx, docker, manager, enable); err != nil {
					return fmt.Errorf("the hosts are in the swarm, but the gateway does not run: %w", err)
				}
			}
			return runDoctors(ctx, docker, manager, daemons)
		}
		return ignoreDryRun(hosts.Add(cmd.Context(), o))
	}
	return cmd
}

// ensureGateway runs `gateway enable` unless that would change no setting, and waits until all gateways run.
func ensureGateway(ctx context.Context, docker *command.DockerCli, manager client.APIClient, enable *cobra.Command) error {
	status, err := gatewayStatus(ctx, docker)
	if err != nil {
		return err
	}
	if changed, _ := applyGatewayFlags(enable.Flags(), &status.Settings); changed || !status.Enabled {
		return runOn(ctx, docker, manager, enable)
	}
	_, err = awaitGateways(ctx, docker, 0)
	return err
}

// applyGatewayFlags applies the flags that `node add` borrows from `gateway enable`, and validates the result.
func applyGatewayFlags(flags *pflag.FlagSet, s *cluster.GatewaySettings) (changed bool, err error) {
	for name, setting := range map[string]*string{"email": &s.Email, "acme-directory": &s.Directory, "acme-ca": &s.DirectoryCA} {
		value, _ := flags.GetString(name)
		if name == "acme-ca" && value != "" {
			if value, err = readDirectoryCA(value); err != nil {
				return true, err
			}
		}
		if flags.Changed(name) && value != *setting {
			*setting, changed = value, true
		}
	}
	return changed, s.Validate()
}

// Nodes that have just joined need a moment until they reach each other.
const (
	doctorTries = 3
	doctorPause = 3 * time.Second
	doctorTime  = 10 * time.Minute // for all tries
)

// runDoctors prints the problems of the hosts and of the swarm's networks. It returns an error if something does not work.
func runDoctors(ctx context.Context, docker command.Cli, manager client.APIClient, daemons map[string]client.APIClient) error {
	ctx, cancel := context.WithTimeout(ctx, doctorTime)
	defer cancel()
	for try := 1; ; try++ {
		problems, err := examine(ctx, manager, "/doctor/network")
		for _, name := range slices.Sorted(maps.Keys(daemons)) {
			found, hostErr := examine(ctx, daemons[name], "/doctor")
			for _, f := range found {
				f.Text = name + ": " + f.Text
				problems = append(problems, f)
			}
			err = errors.Join(err, hostErr)
		}
		if err != nil {
			return fmt.Errorf("the hosts are in the swarm, but their checks could not be run: %w", err)
		}
		problems = slices.DeleteFunc(problems, func(f finding) bool { return f.Level == "ok" })
		hasErrors := slices.ContainsFunc(problems, func(f finding) bool { return f.Level == "error" })
		if hasErrors && try < doctorTries {
			select {
			case <-time.After(doctorPause):
				continue
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		if err := printFindings(docker.Out(), problems, "table"); err != nil || hasErrors {
			return errors.Join(err, errors.New("the hosts are in the swarm, but a check has failed: correct the error above, and run the command again"))
		}
		fmt.Fprintln(docker.Out(), "The swarm is ready.")
		return nil
	}
}
