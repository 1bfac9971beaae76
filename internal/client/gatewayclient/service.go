package gatewayclient

import (
	"crypto/x509"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// LetsEncrypt is the default ACME directory.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Defaults returns the settings of a new gateway.
func Defaults() cluster.GatewaySettings {
	s := cluster.GatewaySettings{HTTPPort: 80, HTTPSPort: 443, Routing: route.Defaults()}
	s.Directory = LetsEncrypt
	return s
}

// Spec returns the service of the gateway without its settings. Nodes add the mounts that it needs.
func Spec() swarm.ServiceSpec {
	grace, delay := 40*time.Second, time.Second
	update := &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst, Monitor: time.Second}
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{labels.Gateway: "true", labels.RestartBackoff: "30s"}},
		Mode:        swarm.ServiceMode{Global: &swarm.GlobalService{}},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{
				Image: Image, ReadOnly: true, StopGracePeriod: &grace, Env: []string{"SKEP_NODE={{.Node.Hostname}}"},
				CapabilityDrop: []string{"ALL"}, CapabilityAdd: []string{"CAP_NET_BIND_SERVICE"}, Privileges: &swarm.Privileges{NoNewPrivileges: true},
			},
			Networks:      []swarm.NetworkAttachmentConfig{{Target: "host"}},
			RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay},
		},
		UpdateConfig: update, RollbackConfig: update,
	}
}

// SetSettings replaces the settings in the spec of the gateway.
func SetSettings(spec *swarm.ServiceSpec, s cluster.GatewaySettings) {
	s.Format = cluster.GatewayFormat
	env, _ := json.Marshal(s) // all its fields marshal
	c := spec.TaskTemplate.ContainerSpec
	c.Env = slices.DeleteFunc(c.Env, func(v string) bool { return strings.HasPrefix(v, cluster.GatewayEnv+"=") })
	c.Env = append(c.Env, cluster.GatewayEnv+"="+string(env))
}

// SetDomain sets the domain below which stacks get host names; if domain is empty, they get none. spec.Labels must not
// be nil.
func SetDomain(spec *swarm.ServiceSpec, domain string) {
	if delete(spec.Labels, labels.GatewayDomain); domain != "" {
		spec.Labels[labels.GatewayDomain] = strings.ToLower(strings.TrimSuffix(strings.TrimPrefix(domain, "*."), "."))
	}
}

// CheckEmail returns an error if directory is one of Let's Encrypt, and email is in a domain that it refuses.
func CheckEmail(email, directory string) error {
	_, domain, _ := strings.Cut(strings.ToLower(email), "@")
	isExample := slices.Contains([]string{"example.com", "example.net", "example.org"}, domain)
	if u, err := url.Parse(directory); isExample && err == nil && strings.HasSuffix(u.Hostname(), ".letsencrypt.org") {
		return errs.Invalidf("Let's Encrypt refuses addresses at %s: use your own address", domain)
	}
	return nil
}

// CheckDirectoryCA returns an error unless pem can be the root certificate of an ACME server. name is the subject of
// the error message, such as "the root certificate".
func CheckDirectoryCA(name, pem string) error {
	const maxCA = 64 << 10
	if len(pem) > maxCA || !x509.NewCertPool().AppendCertsFromPEM([]byte(pem)) || strings.Contains(pem, "PRIVATE KEY") {
		return errs.Invalidf("%s must have certificates in PEM, no key, and at most %d KB", name, maxCA>>10)
	}
	return nil
}
