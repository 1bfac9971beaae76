package gateways

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/dns01"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/gateways/provider"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxCredentials bounds a secret that is sent to a gateway.
const maxCredentials = 4096

// lockedCall is a call that only the holder of a lock may make; see checkHolder.
type lockedCall = nodeapi.GatewayCall[certstatus.Request]

// certificateSettings returns the settings of the gateway. They are zero if there is none.
func certificateSettings(v store.View) cluster.CertificateSettings {
	return store.GatewaySettings(v).CertificateSettings
}

// UsesSecret reports whether the settings of the gateway name a secret.
func UsesSecret(v store.View, name string) bool {
	return slices.Contains(store.GatewaySettings(v).Secrets(), name)
}

// CheckCredentials returns an error unless the gateway can use the secrets and the image that its settings name.
func CheckCredentials(v store.View, s cluster.GatewaySettings) error {
	if _, err := reference.ParseNormalizedNamed(s.DNS.Image); err != nil && s.DNS.Image != "" {
		return errs.Invalidf("--dns: image %.255q: %v", s.DNS.Image, err)
	}
	if _, err := reference.ParseNormalizedNamed(s.FloatImage); err != nil && s.FloatImage != "" {
		return errs.Invalidf("--float-image: image %.255q: %v", s.FloatImage, err)
	}
	if _, err := provider.Secret(v, s.FloatSecret); err != nil && s.FloatSecret != "" {
		return err
	}
	if s.EABSecret != "" {
		if _, err := bindingKey(v, s.CertificateSettings); err != nil {
			return err
		}
	}
	_, err := dnsCredentials(v, s.DNS)
	return err
}

// bindingKey returns the HMAC key of the external account in base64url without padding. The secret may use either
// alphabet.
func bindingKey(v store.View, s cluster.CertificateSettings) (string, error) {
	secret, err := provider.Secret(v, s.EABSecret)
	if err != nil {
		return "", err
	}
	key := strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(strings.TrimSpace(string(secret.Spec.Data)))
	if _, err := base64.RawURLEncoding.DecodeString(key); err != nil || key == "" || len(key) > maxCredentials {
		return "", errs.Invalidf("secret %s must have the HMAC key of the external account in base64, and nothing else", s.EABSecret)
	}
	return key, nil
}

// dnsCredentials returns what a gateway needs to call the provider itself.
func dnsCredentials(v store.View, s cluster.DNSSettings) (string, error) {
	if s.Secret == "" {
		return "", nil
	}
	secret, err := provider.Secret(v, s.Secret)
	if err != nil || s.Provider == certstatus.ProviderImage {
		return "", err
	}
	text := string(secret.Spec.Data)
	switch {
	case len(text) > maxCredentials:
		err = fmt.Errorf("it has more than %d bytes", maxCredentials)
	case s.Provider == certstatus.ProviderRFC2136:
		_, err = dns01.NewRFC2136(s.Server, text)
	default:
		_, err = dns01.NewCloudflare(s.Server, text)
	}
	if err != nil {
		return "", errs.Invalidf("secret %s: %v", s.Secret, err)
	}
	return text, nil
}

// checkHolder returns a conflict unless the caller holds a lock.
func checkHolder(v store.View, c lockedCall, name string) error {
	if l := store.GatewayLocks.Get(v, name); l == nil || l.Holder != cluster.LockHolder(c.Node, c.Body.Holder) || time.Now().After(l.Expires) {
		return errs.Conflictf("node %s does not hold the lock %s", c.Node, name)
	}
	return nil
}

func (a *API) binding(_ context.Context, c lockedCall) (b certstatus.Binding, err error) {
	v := a.calls.Store.View()
	s := certificateSettings(v)
	if err := checkHolder(v, c, certstatus.AccountLock); err != nil || s.EABSecret == "" {
		return b, err
	}
	key, err := bindingKey(v, s)
	return certstatus.Binding{Directory: s.Directory, KeyID: s.EABKeyID, Key: key}, err
}

func (a *API) dns(_ context.Context, c lockedCall) (out certstatus.DNS, err error) {
	v, name := a.calls.Store.View(), c.Body.Name
	if err := checkHolder(v, c, certstatus.QueueLock(certstatus.QueueOf(name))); err != nil {
		return out, err
	}
	s := certificateSettings(v).DNS
	if out.Reason = dnsObstacle(v, s, name); out.Reason != "" {
		return out, nil
	}
	text, err := dnsCredentials(v, s)
	return certstatus.DNS{Provider: s.Provider, Server: s.Server, Credentials: text, Resolvers: s.Resolvers, Timeout: s.Wait()}, err
}

// dnsObstacle returns why the credentials for DNS are not used for a name, or "".
func dnsObstacle(v store.View, s cluster.DNSSettings, name string) string {
	if labels.HostAddr(name).IsValid() {
		return "the name is an address"
	}
	switch {
	case s.Provider == "":
		return "the gateway has no --dns"
	case s.RecordsOnly:
		return "the gateway has no --dns-challenge"
	case !s.Covers(name):
		return "the name is in no --dns-zone of the gateway"
	case slices.Contains(s.Wildcards, name) || name == certificateSettings(v).Dashboard:
		return ""
	}
	reason := "no service has the name"
	for id, routing := range v.Routes() {
		if routing.Certificates[name] != labels.TLSACME {
			continue
		}
		if mayProve(v, v.Service(id).Spec.Labels, name) {
			return ""
		}
		reason = "a limited client has written the service, and its access does not list the name (skep access update --host-name-add)"
	}
	return reason
}

// mayProve reports whether the DNS challenge may be used for a name of a service. That is so if a client of the whole
// swarm wrote the service and its routes, or if its author or a grant that owns it lists the name. A limited client may
// route any name that is free, but the DNS challenge would also certify names in the zone that point elsewhere.
func mayProve(v store.View, serviceLabels map[string]string, name string) bool {
	listsName := func(r cluster.ClientRights) bool {
		return r.Owns(serviceLabels) && slices.ContainsFunc(r.HostNames, func(hostName string) bool {
			hostName = strings.ToLower(strings.TrimSuffix(hostName, "."))
			return name == hostName || strings.HasPrefix(hostName, "*.") && strings.HasSuffix(name, hostName[1:])
		})
	}
	author := cluster.AuthorOf(serviceLabels)
	if !author.Scoped() && !strings.HasPrefix(serviceLabels[labels.Middlewares], labels.MiddlewaresPrivate) ||
		author.Scoped() && listsName(author.ClientRights) {
		return true
	}
	return slices.ContainsFunc(store.Grants.List(v), func(g *cluster.Grant) bool {
		return g.Scoped() && g.Role.Includes(cluster.RoleOperate) && !g.Expired(time.Now()) && listsName(g.ClientRights)
	})
}
