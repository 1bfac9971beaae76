package gatewaycmd

import (
	"context"
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
)

// applyDashboard sets s.DashboardPublic, which makes the gateway serve the dashboard. Without the flag, it is turned on
// only when the dashboard first gets a host name, so that another change does not open what a firewall hides.
func (o *enableOptions) applyDashboard(s *cluster.GatewaySettings, flags *pflag.FlagSet) {
	switch {
	case flags.Changed("dashboard-public"):
		s.DashboardPublic = o.DashboardPublic
	case s.Dashboard == "":
		s.DashboardPublic = false
	case o.before.Settings.Dashboard == "":
		// Validate refuses a public dashboard with middlewares, since its requests would bypass them.
		s.DashboardPublic = !s.HasSecureMiddlewares()
	}
}

// checkRedirectURI prints the URI that an OpenID provider must allow once the gateway serves the dashboard. If users
// already sign in at the dashboard's host name, it fails without --force, since the provider would refuse the new URI.
func (o *enableOptions) checkRedirectURI(ctx context.Context, docker command.Cli, s cluster.GatewaySettings) error {
	old := o.before.Settings
	sameURI := old.DashboardPublic && old.DashboardAddr() == s.DashboardAddr()
	if !s.DashboardPublic || sameURI {
		return nil
	}
	var access struct{ Remote struct{ OIDC *struct{} } }
	if err := rawapi.GetJSON(ctx, docker.Client(), "/skep/access", &access); err != nil || access.Remote.OIDC == nil {
		return err
	}
	uri := "https://" + s.DashboardAddr() + "/ui/sign-in/callback"
	servedByManagers := !old.DashboardPublic && old.Dashboard == s.Dashboard
	if servedByManagers && !o.takeover.Force {
		return fmt.Errorf("first add the redirect URI %s at your OpenID provider, then repeat this with --force", uri)
	}
	fmt.Fprintf(docker.Out(), "Your OpenID provider must allow the redirect URI %s\n", uri)
	return nil
}
