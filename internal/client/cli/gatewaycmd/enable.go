package gatewaycmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/cli/statuscmd"
	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/client/migrate/takeover"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const enableHelp = `Start the gateway on every node, and wait until it runs. It also takes all other options
of "skep gateway update", which changes them later. If the gateway is already enabled
with the given options, nothing changes.

Certificates are ordered from Let's Encrypt, whose terms of service you thereby accept,
unless --acme-directory or --no-acme says something else.

If a Traefik service has the ports, show what the gateway would serve in its place.
"skep migrate traefik" then replaces it.`

const updateHelp = `Change the given options of the gateway, and keep the others. The gateways are replaced
one by one with those of the installed version of skep, also if no option is given.
No request is lost. The defaults below are those of a new gateway.`

const traefikHelp = `Replace a running Traefik service with the gateway, which takes over its ports, settings,
CA and certificates. Name the service if there are several. The command also takes all
other options of "skep gateway update"; they override Traefik's settings.`

// enableOptions are the flags of `skep gateway enable`, `gateway update` and `migrate traefik`.
type enableOptions struct {
	cluster.GatewaySettings
	certificates         certificateOptions
	entry                entryOptions
	routing              routingOptions
	domain               string
	takeover             takeover.Options
	proxies, constraints []string
	creates, updates     bool                  // whether the command may create a gateway, and change one
	before               skepapi.GatewayStatus // when the command began
}

// enableCommand returns `skep gateway enable`.
func enableCommand(docker command.Cli) *cobra.Command {
	o := enableOptions{creates: true}
	cmd := o.command(docker, "enable [OPTIONS]", "Start the gateway on every node", enableHelp)
	showOnly(cmd.Flags(), "email", "domain", "acme-directory", "acme-ca-cert", "no-acme", "http-port", "https-port", "trusted-proxies", "constraint")
	return cmd
}

// UpdateCommand returns `skep gateway update`.
func UpdateCommand(docker command.Cli) *cobra.Command {
	o := enableOptions{updates: true}
	return o.command(docker, "update [OPTIONS]", "Change the options of the gateway", updateHelp)
}

// EnsureCommand returns a command that enables the gateway, or updates it if it is enabled. `skep node add` runs it.
func EnsureCommand(docker command.Cli) *cobra.Command {
	o := enableOptions{creates: true, updates: true}
	return o.command(docker, "enable [OPTIONS]", "Start or update the gateway", enableHelp)
}

// TraefikCommand returns `skep migrate traefik`.
func TraefikCommand(docker command.Cli) *cobra.Command {
	o := enableOptions{creates: true, updates: true, takeover: takeover.Options{Wanted: true}}
	cmd := o.command(docker, "traefik [OPTIONS] [SERVICE]", "Replace a Traefik service with the gateway", traefikHelp)
	cmd.Args = dockercli.RequiresMaxArgs(1)
	cmd.PreRun = func(_ *cobra.Command, args []string) { o.takeover.Service = strings.Join(args, "") }
	cmd.Flags().BoolVar(&o.takeover.DryRun, "dry-run", false, "Print what the gateway would serve, and change nothing")
	showOnly(cmd.Flags(), "dry-run", "force", "http-port", "https-port", "constraint")
	return cmd
}

// showOnly hides all other flags from the help.
func showOnly(flags *pflag.FlagSet, names ...string) {
	flags.VisitAll(func(f *pflag.Flag) { f.Hidden = !slices.Contains(names, f.Name) })
}

// command returns a command with a flag for each setting of the gateway.
func (o *enableOptions) command(docker command.Cli, use, short, long string) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long, Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.enable(cmd.Context(), docker, cmd.Flags()) },
	}
	o.certificates.add(cmd)
	f := cmd.Flags()
	o.routing.add(f)
	o.entry.add(f)
	f.BoolVar(&o.takeover.Force, "force", false, "Continue even if the gateway would serve routes differently from Traefik, or from before")
	f.Uint16Var(&o.HTTPPort, "http-port", 80, "Port for HTTP")
	f.Uint16Var(&o.HTTPSPort, "https-port", 443, "Port for HTTPS")
	f.StringSliceVar(&o.proxies, "trusted-proxies", nil, "Subnets (CIDR) of load balancers whose X-Forwarded headers are trusted")
	f.StringVar(&o.Metrics, "metrics", "", "Address at which each gateway serves Prometheus metrics (e.g., 127.0.0.1:9180)")
	f.StringVar(&o.domain, "domain", "", `Give stacks that ask for a URL the name STACK.DOMAIN; *.DOMAIN must lead to the nodes; "" turns it off`)
	f.BoolVar(&o.AccessLog, "access-log", false, "Log each request; see: skep service logs "+cluster.GatewayService)
	f.BoolVar(&o.DashboardPublic, "dashboard-public", false,
		"Serve the dashboard, sign-in and webhooks at the HTTPS port of every node (default: true when --dashboard-name is first given)")
	f.StringArrayVar(&o.constraints, "constraint", nil, `Run the gateway only on nodes that meet this constraint; "" removes them`)
	return cmd
}

func (o *enableOptions) enable(ctx context.Context, docker command.Cli, flags *pflag.FlagSet) error {
	if err := o.routing.readFiles(docker.Err(), flags); err != nil {
		return err
	}
	before, err := gatewayclient.Status(ctx, docker)
	if err != nil {
		return err
	}
	if !o.creates && !before.Enabled {
		return gatewayclient.ErrDisabled
	}
	settings := gatewayclient.Defaults()
	if before.Enabled {
		settings = before.Settings
	}
	o.before, o.entry.ConfirmedRestore = before, before.Entry.RestoredAt
	o.applyPorts(&settings, flags)
	t := o.takeoverOptions(docker, flags)
	if done, err := t.Run(ctx, docker, settings); done {
		return err
	}
	if err := o.configure(ctx, docker, &settings, flags); err != nil {
		return err
	}
	if err := t.CheckRoutes(ctx, docker, before.Settings, settings); err != nil {
		return err
	}
	if err := o.write(ctx, docker, before.Enabled, settings, flags, func(spec *swarm.ServiceSpec) { o.routing.applyLabels(spec.Labels) }); err != nil {
		return err
	}
	for _, s := range before.Services {
		if s.Unattached > 0 && !before.Enabled {
			fmt.Fprintf(docker.Out(), "Service %s gets a rolling update, so that the gateway can reach its tasks.\n", s.Name)
		}
	}
	after, err := gatewayclient.Await(ctx, docker, 0)
	if err == nil {
		after, err = awaitEntry(ctx, docker, after)
	}
	if err != nil {
		statuscmd.Warn(ctx, docker.Err(), docker.Client(), statuscmd.OfInfrastructure)
		return err
	}
	gatewayclient.Print(docker.Out(), after, time.Now())
	for _, name := range before.Settings.Records {
		if !slices.Contains(settings.Records, name) {
			fmt.Fprintf(docker.Out(), "The records of %s stay as they are, and are no longer updated.\n", name)
		}
	}
	if len(after.Entry.Problems) > 0 {
		return errors.New("the gateway runs, but its DNS records or floating addresses have a problem; see: skep gateway status")
	}
	return nil
}

// takeoverOptions returns the options of a takeover, with the other flags of the command.
func (o *enableOptions) takeoverOptions(docker command.Cli, flags *pflag.FlagSet) *takeover.Options {
	t := o.takeover
	t.HTTPPort, t.HTTPSPort, t.Directory = o.HTTPPort, o.HTTPSPort, o.certificates.Directory
	t.Changed, t.ApplyLabels = flags.Changed, o.routing.applyLabels
	t.Configure = func(ctx context.Context, s *cluster.GatewaySettings) error { return o.configure(ctx, docker, s, flags) }
	t.Write = func(ctx context.Context, exists bool, s cluster.GatewaySettings, change func(*swarm.ServiceSpec)) error {
		return o.write(ctx, docker, exists, s, flags, change)
	}
	return &t
}

// write creates the gateway's service, or updates it if it exists. change edits the spec after the settings and flags.
func (o *enableOptions) write(ctx context.Context, docker command.Cli, exists bool, settings cluster.GatewaySettings, flags *pflag.FlagSet,
	change func(*swarm.ServiceSpec),
) error {
	configure := func(spec *swarm.ServiceSpec) {
		gatewayclient.SetSettings(spec, settings)
		if flags.Changed("constraint") {
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: slices.DeleteFunc(o.constraints, func(c string) bool { return c == "" })}
		}
		if flags.Changed("domain") {
			gatewayclient.SetDomain(spec, o.domain)
		}
		change(spec)
	}

	if exists && !o.updates {
		return checkUnchanged(ctx, docker.Client(), configure)
	}
	if exists {
		return stack.UpdateService(ctx, docker.Client(), cluster.GatewayService, func(spec *swarm.ServiceSpec) {
			configure(spec)
			spec.TaskTemplate.ForceUpdate++ // replace the gateways even if no setting has changed
		})
	}

	spec := gatewayclient.Spec()
	configure(&spec)
	_, err := docker.Client().ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	return err
}

// checkUnchanged returns an error if configure would change the gateway's service. A script can thus repeat
// `gateway enable`, but cannot mistake it for an update.
func checkUnchanged(ctx context.Context, api client.APIClient, configure func(*swarm.ServiceSpec)) error {
	found, err := api.ServiceInspect(ctx, cluster.GatewayService, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}

	spec := &found.Service.Spec
	before := describeOptions(spec)
	configure(spec)
	if describeOptions(spec) != before {
		return errors.New("the gateway is already enabled with other options: change them with `skep gateway update`")
	}
	return nil
}

// describeOptions returns what the flags of the command set in the gateway's spec, as a text to compare.
func describeOptions(spec *swarm.ServiceSpec) string {
	settings, _ := cluster.GatewaySettingsIn(&spec.TaskTemplate) // checked when they were written
	settings.Format = 0
	encoded, _ := json.Marshal(settings) // all its fields marshal
	return fmt.Sprintf("%s %q %q", encoded, spec.Labels, cluster.ConstraintsOf(spec))
}

// applyPorts changes the ports for which flags were given.
func (o *enableOptions) applyPorts(s *cluster.GatewaySettings, flags *pflag.FlagSet) {
	if flags.Changed("http-port") {
		s.HTTPPort = o.HTTPPort
	}
	if flags.Changed("https-port") {
		s.HTTPSPort = o.HTTPSPort
	}
}

// configure changes the settings for which flags were given, except the ports.
func (o *enableOptions) configure(ctx context.Context, docker command.Cli, s *cluster.GatewaySettings, flags *pflag.FlagSet) error {
	if err := o.entry.apply(s, flags); err != nil {
		return err
	}
	if err := o.certificates.apply(&s.CertificateSettings, len(s.Records) > 0, flags); err != nil {
		return err
	}
	if err := markCredentials(ctx, docker.Client(), s.Secrets()); err != nil {
		return err
	}
	for name, set := range map[string]func(){
		"metrics": func() { s.Metrics = o.Metrics }, "access-log": func() { s.AccessLog = o.AccessLog },
		"trusted-proxies": func() { s.TrustedProxies, s.Routing.Plain.Direct, s.Routing.Secure.Direct = nil, false, false },
	} {
		if flags.Changed(name) {
			set()
		}
	}
	o.routing.apply(&s.Routing, flags)
	for _, text := range o.proxies {
		network, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			network, err = netip.PrefixFrom(addr, addr.BitLen()), nil
		}
		if err != nil {
			return fmt.Errorf("--trusted-proxies: %q is neither an address nor a network", text)
		}
		s.TrustedProxies = append(s.TrustedProxies, network.Masked())
	}
	o.applyDashboard(s, flags)
	if err := s.Validate(); err != nil {
		return err
	}
	return o.checkRedirectURI(ctx, docker, *s)
}
