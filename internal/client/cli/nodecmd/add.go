package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/gatewaycmd"
	"github.com/skep-dev/skep/internal/client/cli/sshcontext"
	"github.com/skep-dev/skep/internal/client/cli/statuscmd"
	"github.com/skep-dev/skep/internal/client/cli/systemcmd"
	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const addHelp = `Install skep on hosts through ssh, and join them to the swarm of the current context. If
there is none, they join the swarm of the first host, which is created if necessary.

The command logs in as root, or as a user who may use sudo. It checks the hosts
and prints a plan first. Run it again to complete what is missing.
It refuses hosts that are in another swarm.

With --email it also enables the gateway, which orders certificates from Let's Encrypt,
whose terms of service you thereby accept.`

// addCommand returns `skep node add`.
func addCommand(docker *command.DockerCli) *cobra.Command {
	var (
		common   sshcontext.HostFlags
		o        hosts.AddOptions
		name     string
		newSwarm bool
		pools    []string
	)
	cmd := &cobra.Command{
		Use: "add [OPTIONS] ssh://USER@HOST [ssh://USER@HOST...]", Short: "Install skep on hosts and add them to a swarm",
		Long: addHelp, Args: dockercli.RequiresMinArgs(1),
		Example: "skep node add --email YOUR-ADDRESS ssh://root@a ssh://root@b ssh://root@c",
	}
	common.Add(cmd)
	f := cmd.Flags()
	f.StringVar((*string)(&o.Role), "role", "",
		`Role of the hosts, "manager" or "worker" (default: manager if the swarm then has three, otherwise worker)`)
	f.StringVar(&o.Advertise, "advertise-addr", "", "Interface or subnet through which the hosts reach each other (default: a private network)")
	f.StringVar(&o.Underlay, "underlay", "",
		`Encrypted tunnel between the hosts of a new swarm, "wireguard" or "none" (default: wireguard with public addresses)`)
	f.StringSliceVar(&pools, "default-addr-pool", nil, "Address ranges for the networks of a new swarm, in CIDR format")
	f.StringVar(&name, "name", "", "Name of the context for the swarm (default: skep-HOST, after the first host)")
	f.BoolVar(&newSwarm, "new-swarm", false, "Do not join the swarm of the current context")
	enable := gatewaycmd.EnsureCommand(docker)
	wantsGateway := dockerlib.BorrowFlags(cmd, enable, "email", "acme-directory", "acme-ca-cert")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := parseChoices(&o.Choices, pools); err != nil {
			return err
		}
		if o.Options = common.Options(docker, args); newSwarm {
			o.Current = nil
		}
		o.NewContext = name != "" && name != docker.CurrentContext()
		if wantsGateway() {
			o.Also = "The gateway is enabled on ports 80 and 443. A gateway that already runs gets the given options."
		}
		o.Check = func(ctx context.Context, manager client.APIClient) error {
			if !wantsGateway() {
				return nil
			}
			return checkGatewayFlags(ctx, docker, manager, f)
		}
		o.JoinLocal = func(ctx context.Context) bool { // scripts on a first server rely on joining it
			return common.Yes || !docker.In().IsTerminal() ||
				stack.Ask(ctx, docker, "This computer runs a swarm of one node. Add the hosts to it, instead of making a new swarm?") == nil
		}
		o.PlanContext = func(hostname, nodeID, endpoint string) (string, func() error, error) {
			common.NewContext = cmp.Or(name, "skep-"+hostname)
			return sshcontext.Plan(docker, common.NewContext, nodeID, endpoint)
		}
		o.Finish = func(ctx context.Context, manager client.APIClient, daemons map[string]client.APIClient) error {
			dockerlib.UseClient(docker, manager)
			if err := ensureGateway(ctx, docker, manager, enable, wantsGateway()); err != nil {
				return fmt.Errorf("the hosts are in the swarm, but the gateway does not run: %w", err)
			}
			return runDoctors(ctx, docker, manager, daemons)
		}
		return sshcontext.IgnoreDryRun(hosts.Add(cmd.Context(), o))
	}
	return cmd
}

// parseChoices validates the flags in c, and adds the address pools.
func parseChoices(c *hosts.Choices, pools []string) error {
	if !slices.Contains([]swarm.NodeRole{"", swarm.NodeRoleManager, swarm.NodeRoleWorker}, c.Role) {
		return fmt.Errorf("--role: %q is neither manager nor worker", c.Role)
	}
	if !slices.Contains([]string{"", cluster.UnderlayWireGuard, "none"}, c.Underlay) {
		return fmt.Errorf("--underlay: %q is neither wireguard nor none", c.Underlay)
	}
	for _, text := range pools {
		pool, err := netip.ParsePrefix(text)
		if err != nil || pool.Addr().Is4() && pool.Bits() > cluster.DefaultSubnetBits {
			return fmt.Errorf("--default-addr-pool: %q is not a range of at least 256 addresses, such as 10.200.0.0/16", text)
		}
		c.Pools = append(c.Pools, pool.Masked())
	}
	return nil
}

// checkGatewayFlags refuses invalid flags before any host is changed. manager is nil for a new swarm.
func checkGatewayFlags(ctx context.Context, docker *command.DockerCli, manager client.APIClient, flags *pflag.FlagSet) error {
	settings := cluster.GatewaySettings{Format: cluster.GatewayFormat, HTTPPort: 80, HTTPSPort: 443, Routing: route.Defaults()}
	settings.Directory, _ = flags.GetString("acme-directory")
	if manager != nil {
		dockerlib.UseClient(docker, manager)
		if status, _ := gatewayclient.Status(ctx, docker); status.Enabled { // `gateway enable` reports an error later
			settings.Directory = status.Settings.Directory
		}
	}
	if _, err := applyGatewayFlags(flags, &settings); err != nil {
		return err
	}
	if err := gatewayclient.CheckEmail(settings.Email, settings.Directory); err != nil {
		return fmt.Errorf("--email: %w", err)
	}
	return nil
}

// ensureGateway runs `gateway enable` if that is wanted and would change something. If the swarm has a gateway, it
// waits until that runs on all nodes.
func ensureGateway(ctx context.Context, docker *command.DockerCli, manager client.APIClient, enable *cobra.Command, wanted bool) error {
	status, err := gatewayclient.Status(ctx, docker)
	if !wanted && !status.Enabled && err == nil {
		return nil
	}
	if err != nil {
		return err
	}
	if changed, _ := applyGatewayFlags(enable.Flags(), &status.Settings); changed || !status.Enabled {
		return dockerlib.RunOn(ctx, docker, manager, enable)
	}
	_, err = gatewayclient.Await(ctx, docker, 0)
	return err
}

// applyGatewayFlags applies the flags that `node add` borrows from `gateway enable`, and validates the result.
func applyGatewayFlags(flags *pflag.FlagSet, s *cluster.GatewaySettings) (changed bool, err error) {
	for name, setting := range map[string]*string{"email": &s.Email, "acme-directory": &s.Directory, "acme-ca-cert": &s.DirectoryCA} {
		value, _ := flags.GetString(name)
		if name == "acme-ca-cert" && value != "" {
			if value, err = gatewaycmd.ReadDirectoryCA(value); err != nil {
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

// examine returns the findings about the swarm's networks and about some hosts. A manager's doctor also repeats the problems
// of services and of other nodes, which must not fail the command.
func examine(ctx context.Context, manager client.APIClient, daemons map[string]client.APIClient) ([]skepapi.Finding, error) {
	all, err := systemcmd.Examine(ctx, manager, "/doctor/network")
	problems, _ := statuscmd.Problems(ctx, manager) // after an error all findings count
	for _, name := range slices.Sorted(maps.Keys(daemons)) {
		found, hostErr := systemcmd.Examine(ctx, daemons[name], "/doctor")
		host, infoErr := daemons[name].Info(ctx, client.InfoOptions{})
		own, mixed := problems.OfNode(host.Info.Swarm.NodeID), problems.Complete && host.Info.Swarm.ControlAvailable
		for _, f := range found {
			if !mixed || f.Condition == "" || len(own.OfKind(health.Kind(f.Condition)).List) > 0 {
				f.Text = name + ": " + f.Text
				all = append(all, f)
			}
		}
		err = errors.Join(err, hostErr, infoErr)
	}
	return all, err
}

// runDoctors prints the problems of the hosts and of the swarm's networks. It returns an error if something does not work.
func runDoctors(ctx context.Context, docker command.Cli, manager client.APIClient, daemons map[string]client.APIClient) error {
	ctx, cancel := context.WithTimeout(ctx, doctorTime)
	defer cancel()
	for try := 1; ; try++ {
		problems, err := examine(ctx, manager, daemons)
		if err != nil {
			return fmt.Errorf("the hosts are in the swarm, but their checks could not be run: %w", err)
		}
		problems = slices.DeleteFunc(problems, func(f skepapi.Finding) bool { return f.Level == skepapi.FindingOK })
		hasErrors := slices.ContainsFunc(problems, func(f skepapi.Finding) bool { return f.Level == skepapi.FindingError })
		if hasErrors && try < doctorTries {
			if err := poll.Sleep(ctx, doctorPause); err != nil {
				return err
			}
			continue
		}
		if err := systemcmd.PrintFindings(docker.Out(), problems, "table"); err != nil || hasErrors {
			return errors.Join(err, errors.New("the hosts are in the swarm, but a check has failed: correct the error above, and run the command again"))
		}
		fmt.Fprintln(docker.Out(), "The swarm is ready.")
		mentionAutoRecover(ctx, docker, manager)
		return nil
	}
}

// mentionAutoRecover names the setting for automatic recoveries, if the swarm has three managers and has not decided about it.
func mentionAutoRecover(ctx context.Context, docker command.Cli, manager client.APIClient) {
	got, err := manager.Info(ctx, client.InfoOptions{})
	if s := got.Info.Swarm; err == nil && s.Managers >= 3 && s.Cluster != nil && s.Cluster.Spec.Labels[labels.AutoRecover] == "" {
		fmt.Fprintln(docker.Out(), "If a server is lost, 'skep node recover' brings its databases back, without their last minute.\n"+
			"To let the swarm do that by itself, run 'skep swarm update --auto-recover'.")
	}
}
