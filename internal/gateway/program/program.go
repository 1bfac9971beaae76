// Package program is what runs in the container of a gateway: the proxy and the ACME client, connected to the daemon
// of their node.
package program

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gateway/certs"
	"github.com/skep-dev/skep/internal/gateway/proxy"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// Process is what the program gets from its container.
type Process struct {
	Env []string
	// Node is the value of the variable SKEP_NODE.
	Node           string
	Stdout, Stderr io.Writer
	Daemon         *feed.Client
	// Network is a simulated network. If it is nil, the kernel's is used.
	Network proxy.Network
}

// Run serves the routes that the daemon of the node provides, until ctx ends and the open requests are answered.
func Run(ctx context.Context, p Process) error {
	settings, err := cluster.GatewaySettingsOf(p.Env)
	if err != nil {
		return err
	}
	log, daemon := slog.New(slog.NewTextHandler(p.Stderr, nil)), p.Daemon
	issuing := certs.Config{
		Storage: daemon, Leader: daemon, Directory: settings.Directory, Email: settings.Email, Profile: settings.Profile, Binding: settings.EABKeyID,
		DNS: settings.DNS.Challenge(), Unrouted: settings.UnroutedNames(), Log: log,
		Node: p.Node + "-" + rand.Text()[:8], // during an update a node has two gateways
	}
	if settings.DirectoryCA != "" {
		if issuing.Roots = x509.NewCertPool(); !issuing.Roots.AppendCertsFromPEM([]byte(settings.DirectoryCA)) {
			return errors.New("the CA of the ACME directory has no certificate")
		}
	}
	if p.Network != nil {
		issuing.Dial = func(ctx context.Context, _, address string) (net.Conn, error) {
			return p.Network.Dial(ctx, address, time.Minute)
		}
	}
	certificates, err := certs.New(issuing)
	if err != nil {
		return err
	}
	serving := proxy.Config{
		Source: daemon, Leader: daemon, Certificates: certificates, Routing: settings.RouteSettings(),
		HTTP: fmt.Sprintf(":%d", settings.HTTPPort), HTTPS: fmt.Sprintf(":%d", settings.HTTPSPort),
		Metrics: settings.Metrics, Network: p.Network, TrustedProxies: settings.TrustedProxies, Log: log.With("component", "proxy"),
	}
	if settings.DashboardPublic {
		serving.Dashboard, serving.DialDashboard = settings.Dashboard, daemon.DialDashboard
	}
	if settings.AccessLog {
		serving.AccessLog = p.Stdout
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return certificates.Run(ctx) })
	group.Go(func() error { return proxy.New(serving).Run(ctx) })
	return group.Wait()
}
