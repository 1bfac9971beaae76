package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/front/cli/traefik"
	"github.com/skep-dev/skep/internal/gateway/route"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	gatewayImage = cluster.GatewayImage + ":latest"
	// gatewayStall is how long enable waits while no further gateway starts.
	gatewayStall = 2 * time.Minute
	gatewayPoll  = 200 * time.Millisecond
)

const gatewayEnableHelp = `Start the gateway on every node, and wait until it runs. If it is enabled already,
change the given options, keep the others, and replace the gateways one by one with
those of the installed version of skep. No request is lost.

Certificates are ordered from Let's Encrypt, whose terms of service you thereby accept,
unless --acme-directory or --no-acme says something else.

If a Traefik service has the ports, show what the gateway would serve in its place.
With --take-over, take its ports, settings, CA and certificates.`

// gatewayOptions are the flags of `skep gateway enable`.
type gatewayOptions struct {
	cluster.GatewaySettings
	certificates         certificateOptions
	routing              routingOptions
	takeover             takeoverOptions
	proxies, constraints []string
}

func gatewayEnableCommand(docker command.Cli) *cobra.Command {
	var o gatewayOptions
	cmd := &cobra.Command{
		Use: "enable [OPTIONS]", Short: "Start the gateway on every node, or change its options", Long: gatewayEnableHelp, Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.enable(cmd.Context(), docker, cmd.Flags()) },
	}
	o.certificates.add(cmd)
	f := cmd.Flags()
	o.routing.add(f)
	o.takeover.add(f)
	f.Uint16Var(&o.HTTPPort, "http-port", 80, "Port for HTTP")
	f.Uint16Var(&o.HTTPSPort, "https-port", 443, "Port for HTTPS")
	f.StringSliceVar(&o.proxies, "trusted-proxies", nil, "Subnets (CIDR) of load balancers whose X-Forwarded headers are trusted")
	f.StringVar(&o.Metrics, "metrics", "", "Address at which each gateway serves Prometheus metrics (e.g., 127.0.0.1:9180)")
	f.BoolVar(&o.AccessLog, "access-log", false, "Log each request; see: skep service logs "+cluster.GatewayService)
	f.StringArrayVar(&o.constraints, "constraint", nil, `Run the gateway only on nodes that meet this constraint; "" removes them`)
	return cmd
}

func (o *gatewayOptions) enable(ctx context.Context, docker command.Cli, flags *pflag.FlagSet) error {
	if err := o.routing.readFiles(docker.Err(), flags); err != nil {
		return err
	}
	before, err := gatewayStatus(ctx, docker)
	if err != nil {
		return err
	}
	settings := o.GatewaySettings
	settings.Directory, settings.Routing = letsEncrypt, route.Defaults()
	if before.Enabled {
		settings = before.Settings
	}
	settings.Format = cluster.GatewayFormat
	if done, err := o.takeOver(ctx, docker, flags, settings); done {
		return err
	}
	if err := o.configure(ctx, docker, &settings, flags); err != nil {
		return err
	}
	if err := o.checkServedRoutes(ctx, docker, before.Settings, settings); err != nil {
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
	after, err := awaitGateways(ctx, docker, 0)
	if err != nil {
		return err
	}
	printGateway(docker.Out(), after, time.Now())
	return nil
}

// checkServedRoutes returns an error if routes that are served now would refuse their requests with new settings. It
// checks nothing if there is no gateway yet, or with --force.
func (o *gatewayOptions) checkServedRoutes(ctx context.Context, docker command.Cli, old, next cluster.GatewaySettings) error {
	t := &takeover{docker: docker}
	if err := t.readServices(ctx); err != nil || t.gateway == nil || o.takeover.force {
		return err
	}
	before := traefik.Swarm{Services: t.specs(), Settings: old.RouteSettings(), Labels: t.gateway.Spec.Labels, HostNetwork: t.hostID}
	after := before
	after.Settings, after.Labels = next.RouteSettings(), maps.Clone(before.Labels)
	o.routing.applyLabels(after.Labels)
	if reasons := after.NewRefusals(before); len(reasons) > 0 {
		printList(docker.Err(), "Served now, but not with these settings", reasons)
		return errors.New("nothing was changed: correct that, or use --force")
	}
	return nil
}

// write creates the gateway's service, or updates it if it exists. change edits the spec after the settings and flags.
func (o *gatewayOptions) write(ctx context.Context, docker command.Cli, exists bool, settings cluster.GatewaySettings, flags *pflag.FlagSet,
	change func(*swarm.ServiceSpec),
) error {
	env, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	configure := func(spec *swarm.ServiceSpec) {
		c := spec.TaskTemplate.ContainerSpec
		c.Env = slices.DeleteFunc(c.Env, func(v string) bool { return strings.HasPrefix(v, cluster.GatewayEnv+"=") })
		c.Env = append(c.Env, cluster.GatewayEnv+"="+string(env))
		if flags.Changed("constraint") {
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: slices.DeleteFunc(o.constraints, func(c string) bool { return c == "" })}
		}
		spec.TaskTemplate.ForceUpdate++ // replace the gateways even if no setting has changed
		change(spec)
	}
	if exists {
		_, err = updateService(ctx, docker, cluster.GatewayService, configure)
		return err
	}
	spec := gatewaySpec()
	configure(&spec)
	_, err = docker.Client().ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	return err
}

// applyPorts changes the ports for which flags were given.
func (o *gatewayOptions) applyPorts(s *cluster.GatewaySettings, flags *pflag.FlagSet) {
	if flags.Changed("http-port") {
		s.HTTPPort = o.HTTPPort
	}
	if flags.Changed("https-port") {
		s.HTTPSPort = o.HTTPSPort
	}
}

// configure changes the settings for which flags were given.
func (o *gatewayOptions) configure(ctx context.Context, docker command.Cli, s *cluster.GatewaySettings, flags *pflag.FlagSet) error {
	if err := o.certificates.apply(ctx, docker, &s.CertificateSettings, flags); err != nil {
		return err
	}
	o.applyPorts(s, flags)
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
	return s.Validate()
}

// gatewaySpec returns the service of the gateway without its settings. Nodes add the mounts that it needs.
func gatewaySpec() swarm.ServiceSpec {
	grace, delay := 40*time.Second, time.Second
	update := &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst, Monitor: time.Second}
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{labels.Gateway: "true", labels.RestartBackoff: "30s"}},
		Mode:        swarm.ServiceMode{Global: &swarm.GlobalService{}},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{
				Image: gatewayImage, ReadOnly: true, StopGracePeriod: &grace, Env: []string{"SKEP_NODE={{.Node.Hostname}}"},
				CapabilityDrop: []string{"ALL"}, CapabilityAdd: []string{"CAP_NET_BIND_SERVICE"}, Privileges: &swarm.Privileges{NoNewPrivileges: true},
			},
			Networks:      []swarm.NetworkAttachmentConfig{{Target: "host"}},
			RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay},
		},
		UpdateConfig: update, RollbackConfig: update,
	}
}

// awaitGateways waits until the gateway runs on all nodes that can have one. A failed gateway is an error only
// after grace, since it may restart until then.
func awaitGateways(ctx context.Context, docker command.Cli, grace time.Duration) (cluster.GatewayStatus, error) {
	lastProgress, mostRunning, graceEnd := time.Now(), 0, time.Now().Add(grace)
	for {
		status, err := gatewayStatus(ctx, docker)
		if err != nil {
			return status, err
		}
		running, starting := 0, ""
		for _, n := range status.Nodes {
			switch n.State {
			case cluster.GatewayRunning:
				running++
			case cluster.GatewayStarting:
				starting = strings.TrimSuffix(n.Name+": "+n.Message, ": ")
			case cluster.GatewayFailed:
				if starting = n.Name; time.Now().Before(graceEnd) {
					continue
				}
				return status, fmt.Errorf("the gateway fails on node %s: %s", n.Name, gatewayFailure(ctx, docker.Client(), n))
			}
		}
		switch {
		case !status.Enabled:
			return status, errNoGateway
		case starting == "" && running == 0:
			return status, errors.New("no node can run the gateway, so no host name is served; see: skep gateway status")
		case starting == "":
			return status, nil
		case running > mostRunning:
			lastProgress, mostRunning = time.Now(), running
		case time.Since(lastProgress) > gatewayStall:
			return status, fmt.Errorf("the gateway does not run yet on node %s%s; see: skep service ps %s",
				starting, gatewayProgress(ctx, docker.Client(), status.Nodes), cluster.GatewayService)
		}
		select {
		case <-time.After(gatewayPoll):
		case <-ctx.Done():
			return status, context.Cause(ctx)
		}
	}
}

// gatewayProgress says how far the update of the gateway and its new tasks are, as far as the API answers.
func gatewayProgress(ctx context.Context, api client.APIClient, nodes []cluster.GatewayNode) (text string) {
	s, _ := api.ServiceInspect(ctx, cluster.GatewayService, client.ServiceInspectOptions{})
	if u := s.Service.UpdateStatus; u != nil {
		text = "; " + u.Message
	}
	tasks, _ := api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", cluster.GatewayService).Add("desired-state", "running")})
	for _, t := range tasks.Items {
		i := slices.IndexFunc(nodes, func(n cluster.GatewayNode) bool { return n.ID == t.NodeID })
		if i >= 0 && t.Status.State != swarm.TaskStateRunning {
			text += fmt.Sprintf("; the task on %s is %s (%s)", nodes[i].Name, t.Status.State, cmp.Or(t.Status.Err, t.Status.Message))
		}
	}
	return sanitize.Line(text)
}

// gatewayFailure returns the last log line of the gateway task that failed last on a node, or else the node's message.
func gatewayFailure(ctx context.Context, api client.APIClient, n cluster.GatewayNode) string {
	reason, last := n.Message, time.Time{}
	tasks, _ := api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", cluster.GatewayService).Add("node", n.ID)})
	for _, t := range tasks.Items {
		if t.Status.State == swarm.TaskStateFailed && t.CreatedAt.After(last) {
			reason, last = cmp.Or(lastLine(ctx, api, t.ID), reason), t.CreatedAt
		}
	}
	return fmt.Sprintf("%s; see: skep service logs %s", reason, cluster.GatewayService)
}
