package gatewaycmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// certificateOptions are the flags of `skep gateway enable` about certificates.
type certificateOptions struct {
	cluster.CertificateSettings
	caFile, provider  string
	noACME, challenge bool
}

func (o *certificateOptions) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.Email, "email", "", "Email address of the ACME account; do not rely on it for expiry warnings")
	f.StringVar(&o.Directory, "acme-directory", gatewayclient.LetsEncrypt, "Directory URL of the ACME CA that issues certificates")
	f.StringVar(&o.caFile, "acme-ca-cert", "", "File with the root certificate for the ACME server's HTTPS, if the hosts do not trust it")
	f.StringVar(&o.Profile, "acme-profile", "", "ACME profile of the certificates to order (e.g., shortlived)")
	f.StringVar(&o.EABKeyID, "acme-eab-id", "", "Key ID for external account binding (EAB)")
	f.StringVar(&o.EABSecret, "acme-eab-secret", "", "Secret with the HMAC key for external account binding")
	f.BoolVar(&o.noACME, "no-acme", false, "Do not order certificates through ACME; use only secrets and the local CA")
	f.StringVar(&o.provider, "dns", "", `DNS provider for --records and the ACME DNS-01 challenge: "rfc2136", "cloudflare" or an image that sets the records; "" turns it off`)
	f.BoolVar(&o.challenge, "dns-challenge", false, "Order certificates with the DNS challenge (default: true, unless --dns is first given with --records)")
	f.StringVar(&o.DNS.Secret, "dns-secret", "", "Secret with the credentials of the DNS provider")
	f.StringVar(&o.DNS.Server, "dns-server", "", "With --dns rfc2136: name server that receives the updates (HOST[:PORT])")
	f.StringSliceVar(&o.DNS.Resolvers, "dns-resolver", nil, "Name servers for checking the challenge records, as HOST[:PORT] (default: the node's)")
	f.StringSliceVar(&o.DNS.Zones, "dns-zone", nil, "Use the DNS challenge only for these domains and the names below them")
	f.DurationVar(&o.DNS.Timeout, "dns-timeout", cluster.DNSSettings{}.Wait(), "Maximum time to wait for a challenge record to reach the name servers")
	f.StringSliceVar(&o.DNS.Wildcards, "wildcard", nil, "Order these wildcard certificates (*.DOMAIN) instead of certificates for the names that they cover")
	f.StringVar(&o.Dashboard, "dashboard-name", "",
		`Order a certificate for this name, at which browsers then open the dashboard and sign in; "" turns it off`)
	for _, name := range []string{"acme-directory", "acme-ca-cert", "acme-profile", "acme-eab-id", "dashboard-name"} {
		cmd.MarkFlagsMutuallyExclusive("no-acme", name)
	}
}

// applyDNS changes the provider. The server and the secret are those of one provider, and do not pass to the next.
func (o *certificateOptions) applyDNS(s *cluster.DNSSettings) {
	provider, image := o.provider, ""
	switch provider {
	case "":
		*s = cluster.DNSSettings{}
	case cluster.DNSRFC2136, cluster.DNSCloudflare:
	default:
		provider, image = cluster.DNSImage, o.provider
	}
	if provider != s.Provider {
		s.Server, s.Secret = "", ""
	}
	s.Provider, s.Image = provider, image
}

// apply changes the settings for which flags were given.
func (o *certificateOptions) apply(s *cluster.CertificateSettings, hasRecords bool, flags *pflag.FlagSet) error {
	if flags.Changed("acme-directory") && o.Directory != s.Directory { // an external account belongs to one CA
		s.EABKeyID, s.EABSecret = "", ""
	}
	if o.noACME {
		dns := s.DNS
		*s = cluster.CertificateSettings{Email: s.Email}
		if hasRecords {
			dns.Zones, dns.Wildcards, dns.RecordsOnly = nil, nil, true
			s.DNS = dns
		}
	} else if flags.Changed("no-acme") && s.Directory == "" { // --no-acme=false turns ACME on again
		s.Directory = gatewayclient.LetsEncrypt
	}
	if flags.Changed("dns") {
		if s.DNS.Provider == "" { // a provider that is added for records does not change how certificates are ordered
			s.DNS.RecordsOnly = hasRecords && len(o.DNS.Zones)+len(o.DNS.Wildcards) == 0
		}
		o.applyDNS(&s.DNS)
	}
	if flags.Changed("dns-challenge") {
		if s.DNS.Provider == "" {
			return errors.New("--dns-challenge needs --dns")
		}
		s.DNS.RecordsOnly = !o.challenge
	}
	for name, set := range map[string]func(){
		"email": func() { s.Email = o.Email }, "acme-directory": func() { s.Directory = o.Directory }, "acme-ca-cert": func() { s.DirectoryCA = "" },
		"acme-profile": func() { s.Profile = o.Profile }, "acme-eab-id": func() { s.EABKeyID = o.EABKeyID },
		"acme-eab-secret": func() { s.EABSecret = o.EABSecret }, "dns-secret": func() { s.DNS.Secret = o.DNS.Secret },
		"dns-server": func() { s.DNS.Server = o.DNS.Server }, "dns-resolver": func() { s.DNS.Resolvers = o.DNS.Resolvers },
		"dns-zone": func() { s.DNS.Zones = domainNames(o.DNS.Zones) }, "wildcard": func() { s.DNS.Wildcards = domainNames(o.DNS.Wildcards) },
		"dns-timeout": func() { s.DNS.Timeout = o.DNS.Timeout }, "dashboard-name": func() { s.Dashboard = domainNames([]string{o.Dashboard})[0] },
	} {
		if flags.Changed(name) {
			set()
		}
	}
	if flags.Changed("email") { // a stored address must not block other changes, or an upgrade
		if err := gatewayclient.CheckEmail(s.Email, s.Directory); err != nil {
			return fmt.Errorf("--email: %w", err)
		}
	}
	if o.caFile != "" {
		var err error
		if s.DirectoryCA, err = ReadDirectoryCA(o.caFile); err != nil {
			return err
		}
	}
	return nil
}

func domainNames(values []string) (names []string) {
	for _, name := range values {
		names = append(names, strings.ToLower(strings.TrimSuffix(name, ".")))
	}
	return names
}

// markCredentials gives secrets the label with which only admins can mount or change them.
func markCredentials(ctx context.Context, api client.APIClient, names []string) error {
	for _, name := range names {
		found, err := api.SecretInspect(ctx, name, client.SecretInspectOptions{})
		if err != nil {
			return err
		}
		s := found.Secret
		if s.Spec.Name != name {
			return fmt.Errorf("give the secret %s by its name, %s", name, s.Spec.Name)
		}
		// A secret of a limited client or of a stack is left unchanged: the manager refuses it for the gateway.
		foreign := cluster.AuthorOf(s.Spec.Labels).Limited() || s.Spec.Labels[cluster.LabelStack] != ""
		if foreign || s.Spec.Labels[labels.GatewayCredentials] == "true" {
			continue
		}
		s.Spec.Labels = maps.Collect(maps.All(s.Spec.Labels))
		s.Spec.Labels[labels.GatewayCredentials] = "true"
		if _, err := api.SecretUpdate(ctx, s.ID, client.SecretUpdateOptions{Version: s.Version, Spec: s.Spec}); err != nil {
			return err
		}
	}
	return nil
}

// ReadDirectoryCA returns the content of the file of --acme-ca-cert.
func ReadDirectoryCA(file string) (string, error) {
	pem, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	return string(pem), gatewayclient.CheckDirectoryCA("--acme-ca-cert: "+file, string(pem))
}
