package gateways

import (
	"crypto/tls"
	"encoding/json"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// DashboardCertificate returns the gateway's name for the dashboard, or "", and its certificate, or nil. As in the gateway,
// a secret takes precedence, and a wildcard or an imported certificate can stand in for the name's own.
func DashboardCertificate(v store.View, now time.Time) (name string, newest *tls.Certificate) {
	s := certificateSettings(v)
	if s.Dashboard == "" {
		return "", nil
	}
	consider := func(data []byte) {
		c, err := tls.X509KeyPair(data, data)
		if err == nil && c.Leaf.VerifyHostname(s.Dashboard) == nil && now.Before(c.Leaf.NotAfter) &&
			(newest == nil || c.Leaf.NotBefore.After(newest.Leaf.NotBefore)) {
			newest = &c
		}
	}
	for _, secret := range store.Secrets.List(v) {
		if secret.GatewayCertificate() {
			consider(secret.Spec.Data)
		}
	}
	if newest != nil {
		return s.Dashboard, newest
	}
	_, domain, _ := strings.Cut(s.Dashboard, ".")
	for _, authority := range []string{certstatus.AuthorityID(s.Directory), certstatus.Imported} {
		for _, name := range []string{s.Dashboard, "*." + domain} {
			var file certstatus.Certificate
			if f := store.GatewayFiles.Get(v, certstatus.CertificateKey(authority, name)); f != nil && json.Unmarshal(f.Data, &file) == nil {
				consider([]byte(file.PEM))
			}
		}
	}
	return s.Dashboard, newest
}
