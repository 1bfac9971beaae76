package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// showHTTPS is the page that enables the gateway or, if that is done, changes its domain.
func showHTTPS(ctx context.Context, v *visit) (*view, error) {
	domain := input{Name: "domain", Label: "Domain for stacks", Example: "apps.example.com",
		Hint: "With a DNS record *.DOMAIN that leads to your servers, each stack can be NAME.DOMAIN. " +
			"Without a domain, the first one is served at a server's address, and others need host names of their own."}
	f := form{
		Title: "Turn on HTTPS", Action: "https",
		About: "The gateway serves stacks on the ports 80 and 443 of every node, and gets their certificates from Let's Encrypt. " +
			"Other CAs are under Advanced.",
		Inputs: []input{{Name: "email", Label: "Your email address", Hint: "For the account at the CA."}, domain},
		Advanced: []input{
			{Name: "local", Label: "Order no certificates, and use the swarm's own CA, which browsers warn of", Kind: kindCheckbox},
			{Name: "directory", Label: "ACME directory of another CA", Example: "Let's Encrypt"},
			{Name: "ca", Label: "Root certificate of that server", Kind: kindUpload},
		},
	}
	if gateway, err := v.service(ctx, cluster.GatewayService); err == nil {
		domain.Value = gateway.Spec.Labels[labels.GatewayDomain]
		f = form{Title: domain.Label, Action: "https/domain", Inputs: []input{domain}}
	}
	return formPage("hostnames", "administer", f)(ctx, v)
}

func enableHTTPS(_ context.Context, v *visit) (*change, error) {
	s, domain, local := gatewayclient.Defaults(), v.text("domain"), v.text("local") != ""
	s.Email, s.Directory, s.DirectoryCA = v.text("email"), cmp.Or(v.text("directory"), s.Directory), v.text("ca")
	words := slices.Concat([]string{"gateway", "enable"}, option("--email", s.Email), option("--domain", domain),
		option("--acme-directory", v.text("directory")), fileOption("--acme-ca-cert", s.DirectoryCA))
	issuer := "Certificates are ordered from " + cmp.Or(v.text("directory"), "Let's Encrypt") + ", whose terms of service you thereby accept."
	if local && (v.text("directory") != "" || s.DirectoryCA != "") {
		return nil, errs.Invalidf("choose either the swarm's own CA or an ACME directory")
	} else if local {
		s.Directory, issuer, words = "", "Certificates come from the swarm's own CA.", append(words, "--no-acme")
	} else if err := gatewayclient.CheckDirectoryCA("the root certificate", s.DirectoryCA); err != nil && s.DirectoryCA != "" {
		return nil, err
	}
	if err := cmp.Or(gatewayclient.CheckEmail(s.Email, s.Directory), s.Validate()); err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	spec := gatewayclient.Spec()
	gatewayclient.SetSettings(&spec, s)
	gatewayclient.SetDomain(&spec, domain)
	return &change{
		Title: "Turn on HTTPS", Button: "Turn on", Said: "The gateway is starting", URL: Path + "stacks", Commands: equivalentCommand(words...),
		Notes:  []string{"The gateway starts on every node, and takes the ports 80 and 443.", issuer},
		dryRun: proposalDryRun(skepapi.Proposal{Services: []skepapi.ProposedService{{Spec: spec}}}),
		apply: func(ctx context.Context) ([]string, error) {
			_, err := v.API.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
			return nil, err
		},
	}, nil
}

func setDomain(ctx context.Context, v *visit) (*change, error) {
	gateway, err := v.service(ctx, cluster.GatewayService)
	if err != nil {
		return nil, err
	}
	domain := v.text("domain")
	c := &change{
		Title: "Change the domain for stacks", Button: "Change", Said: "The domain was changed", URL: Path + "hostnames",
		Notes:    []string{"A stack without a host name of its own moves at its next deploy."},
		Commands: equivalentCommand("gateway", "update", "--domain", domain),
		apply: func(ctx context.Context) ([]string, error) {
			return nil, stack.UpdateService(ctx, v.API, gateway.ID, func(spec *swarm.ServiceSpec) { gatewayclient.SetDomain(spec, domain) })
		},
	}
	c.compare("domain", gateway.Spec.Labels[labels.GatewayDomain], domain)

	spec := gateway.Spec
	spec.Labels = maps.Collect(maps.All(spec.Labels)) // the service is from a cached list
	gatewayclient.SetDomain(&spec, domain)
	c.dryRun = proposalDryRun(skepapi.Proposal{Services: []skepapi.ProposedService{{ID: gateway.ID, Spec: spec}}})

	return c, nil
}
