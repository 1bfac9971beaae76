package cluster

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

const (
	// GatewayService is the name of the service that serves host names on every node.
	GatewayService = "skep-gateway"
	// GatewayImage is its image, which is part of skep.
	GatewayImage = "skep/gateway"
	// GatewayEnv is the environment variable of its tasks that has the GatewaySettings as JSON.
	GatewayEnv = "SKEP_GATEWAY"
	// GatewaySocket is the path of the daemon's socket in its containers.
	GatewaySocket = "/run/skep-gateway/feed.sock"
)

// IsGateway reports whether a spec is that of the gateway. Only the role admin can set its label.
func IsGateway(spec *swarm.ServiceSpec) bool {
	return spec != nil && spec.Name == GatewayService && spec.Labels[labels.Gateway] != ""
}

// GatewaySettings are the options of `skep gateway enable`.
type GatewaySettings struct {
	// Format is GatewayFormat when this release writes the settings.
	Format              int `json:",omitempty"`
	HTTPPort, HTTPSPort uint16
	CertificateSettings
	EntrySettings
	Routing        route.Settings `json:",omitzero"`
	TrustedProxies []netip.Prefix `json:",omitempty"`
	Metrics        string         `json:",omitempty"` // [HOST]:PORT
	AccessLog      bool           `json:",omitempty"`
	// DashboardPublic means that the gateways serve the dashboard, sign-in and webhooks under the name Dashboard. If it
	// is false, only the managers serve them, at their own port.
	DashboardPublic bool `json:",omitempty"`
}

// GatewayFormat is the format of the settings. A manager of 1.4 takes settings without one for those of 1.0.0.
const GatewayFormat = 3

// DashboardAddr returns the host of the dashboard's URL at the gateway, with the port unless that is 443.
func (s GatewaySettings) DashboardAddr() string {
	return strings.TrimSuffix(s.Dashboard+":"+strconv.Itoa(int(s.HTTPSPort)), ":443")
}

// HasSecureMiddlewares reports whether HTTPS requests must pass middlewares that are set for a whole port. Those of the
// HTTP port count if there are trusted proxies, since a proxy that terminates TLS may forward its requests to that port.
func (s GatewaySettings) HasSecureMiddlewares() bool {
	return len(s.Routing.Secure.Middlewares) > 0 || len(s.Routing.Plain.Middlewares) > 0 && len(s.TrustedProxies) > 0
}

// Secrets returns the names of the secrets that the settings use.
func (s GatewaySettings) Secrets() []string {
	return slices.DeleteFunc([]string{s.EABSecret, s.DNS.Secret, s.FloatSecret}, func(name string) bool { return name == "" })
}

// RouteSettings returns the settings for route.Compile.
func (s GatewaySettings) RouteSettings() route.Settings {
	s.Routing.CA = s.authority()
	return s.Routing
}

// GatewaySettingsOf returns the settings in the environment of a gateway.
func GatewaySettingsOf(env []string) (s GatewaySettings, err error) {
	for _, variable := range env {
		if value, found := strings.CutPrefix(variable, GatewayEnv+"="); found {
			if err := json.Unmarshal([]byte(value), &s); err != nil {
				return s, errs.Invalidf("the variable %s: %v", GatewayEnv, err)
			}
			return s, s.Validate()
		}
	}
	return s, errs.Invalidf("the gateway needs the variable %s, which `skep gateway enable` sets", GatewayEnv)
}

// GatewaySettingsIn returns the settings in the spec of a gateway.
func GatewaySettingsIn(spec *swarm.TaskSpec) (GatewaySettings, error) {
	if spec.ContainerSpec == nil {
		return GatewaySettingsOf(nil)
	}
	return GatewaySettingsOf(spec.ContainerSpec.Env)
}

// Validate returns an error if a gateway cannot run with the settings.
func (s GatewaySettings) Validate() error {
	if s.HTTPPort == 0 || s.HTTPSPort == 0 || s.HTTPPort == s.HTTPSPort {
		return errs.Invalidf("the gateway needs two different ports, not %d and %d", s.HTTPPort, s.HTTPSPort)
	}
	metricsAddr := s.Metrics
	if strings.HasPrefix(metricsAddr, ":") {
		metricsAddr = "0.0.0.0" + metricsAddr
	}
	if a, err := netip.ParseAddrPort(metricsAddr); metricsAddr != "" && (err != nil || a.Port() == 0 || a.Port() == s.HTTPPort || a.Port() == s.HTTPSPort) {
		return errs.Invalidf("the address for metrics must be [IP]:PORT with a port of its own, not %.255q", s.Metrics)
	}
	if s.DashboardPublic && s.Dashboard == "" {
		return errs.Invalidf("--dashboard-public needs --dashboard-name")
	}
	if s.DashboardPublic && s.HasSecureMiddlewares() {
		return errs.Invalidf("the dashboard would not pass --https-middlewares or --http-middlewares: remove them, or use --dashboard-public=false")
	}
	return cmp.Or(s.CertificateSettings.validate(), s.EntrySettings.validate(s.DNS), s.Routing.Validate())
}

// Ports returns the ports at which the gateway serves clients. The UDP port is for HTTP/3.
func (s GatewaySettings) Ports() []swarm.PortConfig {
	return []swarm.PortConfig{
		{Protocol: network.TCP, PublishedPort: uint32(s.HTTPPort)},
		{Protocol: network.TCP, PublishedPort: uint32(s.HTTPSPort)},
		{Protocol: network.UDP, PublishedPort: uint32(s.HTTPSPort)},
	}
}

// DefaultHTTPPort returns the port to which the gateway sends requests if the labels of a service name none.
func DefaultHTTPPort(spec *swarm.ServiceSpec) uint16 {
	if spec.EndpointSpec != nil {
		for _, p := range spec.EndpointSpec.Ports {
			if p.Protocol == network.TCP && p.TargetPort != 0 {
				return uint16(p.TargetPort)
			}
		}
	}
	return 80
}

// GatewayCertificate reports whether a secret has a certificate for the gateway.
func (s *Secret) GatewayCertificate() bool {
	return s.Spec != nil && s.Spec.Driver == nil && s.Spec.Labels[labels.GatewayCert] != "" && labels.Parse(s.Spec.Labels).GatewayCert
}

// GatewayFile is a file that all gateways share, such as a certificate. Its ID is a path.
type GatewayFile struct {
	ID string
	Meta
	Data []byte `json:",omitempty"`
}

// GatewayLock is a lock among gateways. Its ID is its name.
type GatewayLock struct {
	ID string
	Meta
	Holder  string
	Expires time.Time
}
