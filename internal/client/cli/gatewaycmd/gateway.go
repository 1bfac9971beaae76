// Package gatewaycmd has `skep gateway`, whose flags become the settings of the gateway's service.
package gatewaycmd

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const gatewayHelp = `The gateway serves services by host name on ports 80 and 443 of every node, with
certificates that it obtains and renews itself. It also reads Traefik's labels.

    skep gateway enable --email you@example.com
    skep service create --name shop --http-host shop.example.com nginx`

// Command returns `skep gateway`, a group that docker does not have.
func Command(docker command.Cli) *cobra.Command {
	cmd := dockerlib.Group(docker, &cobra.Command{
		Use: "gateway", Short: "Serve services by host name, with HTTPS", Long: gatewayHelp,
		Annotations: map[string]string{"swarm": "manager"},
	})
	var purge bool
	disable := &cobra.Command{
		Use: "disable [OPTIONS]", Short: "Stop the gateway and keep its certificates", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return disableGateway(cmd.Context(), docker, purge) },
	}
	disable.Flags().BoolVar(&purge, "remove-certificates", false, "Also delete the certificates, the ACME account and the local CA")
	dockerlib.Add(cmd, enableCommand(docker), UpdateCommand(docker), disable, statusCommand(docker), importCommand(docker), rotateCommand(docker),
		&cobra.Command{
			Use: "ca", Short: "Print the root certificate of the swarm's local CA", Args: dockercli.NoArgs,
			Long: "Print the certificate that clients must trust for services with --http-tls local.",
			RunE: func(cmd *cobra.Command, _ []string) error {
				var ca struct{ Certificate string }
				err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/gateway/ca", &ca)
				fmt.Fprint(docker.Out(), ca.Certificate)
				return err
			},
		},
		&cobra.Command{
			Use: "retry [NAME...]", Short: "Retry failed certificate orders",
			Long: "Retry failed certificate orders now, without waiting for the backoff. CAs limit the number\n" +
				"of failed orders, so correct the cause first.\n\n" +
				"If the page of a named site is worse than it was, that is accepted as intended.",
			RunE: func(cmd *cobra.Command, names []string) error { return retryCertificates(cmd.Context(), docker, names) },
		},
	)
	return cmd
}

func disableGateway(ctx context.Context, docker command.Cli, purge bool) error {
	status, err := gatewayclient.Status(ctx, docker)
	if err != nil {
		return err
	}
	if status.Enabled {
		if _, err := docker.Client().ServiceRemove(ctx, cluster.GatewayService, client.ServiceRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	if !purge {
		fmt.Fprintln(docker.Out(), "The gateway is disabled. Its certificates are kept.")
		return nil
	}
	answer, err := rawapi.Do(ctx, docker.Client(), "DELETE", "/skep/gateway/certificates", nil, nil)
	if err != nil {
		return err
	}
	fmt.Fprintln(docker.Out(), "The gateway is disabled, and its certificates are deleted.")
	return answer.Close()
}

func retryCertificates(ctx context.Context, docker command.Cli, names []string) error {
	var retried struct{ Names []string }
	path := "/skep/gateway/retry?" + url.Values{"name": names}.Encode()
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", path, nil, &retried); err != nil {
		return err
	}
	switch {
	case len(retried.Names) > 0:
		fmt.Fprintf(docker.Out(), "Trying again: %s\n", strings.Join(retried.Names, ", "))
	case len(names) > 0:
		return fmt.Errorf("no order or check has failed for %s; see: skep gateway status", strings.Join(names, ", "))
	default:
		fmt.Fprintln(docker.Out(), "No order has failed.")
	}
	return nil
}

func importCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "import FILE...", Short: "Import certificates from another ACME client", Args: dockercli.RequiresMinArgs(1),
		Long: "Import certificates from another ACME client. The gateway serves them until they are due\n" +
			"for renewal, and then renews them itself. Each file must contain a certificate chain and its\n" +
			"private key in PEM format. The gateway need not be enabled yet.",
		RunE: func(cmd *cobra.Command, files []string) (err error) {
			pems := make([][]byte, len(files))
			for i, file := range files {
				if pems[i], err = os.ReadFile(file); err != nil {
					return err
				}
				if _, err := tls.X509KeyPair(pems[i], pems[i]); err != nil {
					return fmt.Errorf("%s must have a certificate chain and its key in PEM: %w", file, err)
				}
			}
			names, err := gatewayclient.ImportCertificates(cmd.Context(), docker, pems)
			for _, name := range names {
				fmt.Fprintln(docker.Out(), name)
			}
			if err == nil && len(names) == 0 {
				return errors.New("no certificate was imported")
			}
			return err
		},
	}
}

func statusCommand(docker command.Cli) *cobra.Command {
	var asJSON *bool
	cmd := &cobra.Command{
		Use: "status [OPTIONS]", Short: "Show the gateways, and the URLs of services with their certificates", Args: dockercli.NoArgs,
		Long: "Show the gateways, and the URLs of services with their certificates.\n\n" +
			"It exits with 2 if `skep status` lists a problem of a gateway, a certificate, a site,\n" +
			"a DNS record or a floating address, or if the swarm has no leader.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := gatewayclient.Status(cmd.Context(), docker)
			if err != nil {
				return err
			}
			if !status.Enabled {
				return gatewayclient.ErrDisabled
			}
			problems, listErr := siteProblems(cmd.Context(), docker, status)
			addProblems(status, problems)
			if !*asJSON {
				gatewayclient.Print(docker.Out(), status, time.Now())
			} else if err := json.NewEncoder(docker.Out()).Encode(status); err != nil {
				return err
			}
			if _, err := taskwait.NodesWithLeader(cmd.Context(), docker.Client(), client.NodeListOptions{}); errors.Is(err, taskwait.ErrNoLeader) {
				return dockercli.StatusError{StatusCode: exitcode.NotWorking,
					Status: "the swarm has no leader, so this status may be outdated; see 'skep info'"}
			}
			hurts := func(p skepapi.ProblemStatus) bool { return p.Condition != string(health.TaskHangs) }
			if slices.ContainsFunc(problems, hurts) || len(status.Entry.Problems) > 0 || listErr != nil && failing(status) {
				return dockercli.StatusError{StatusCode: exitcode.NotWorking}
			}
			if errdefs.IsUnavailable(listErr) {
				return listErr
			}
			return nil
		},
	}
	asJSON = display.FormatFlag(cmd)
	return cmd
}

// siteProblems returns the part of the swarm's problems that `gateway status` shows. The list can be a second behind the
// status, so it asks again while the two disagree.
func siteProblems(ctx context.Context, docker command.Cli, status skepapi.GatewayStatus) (problems []skepapi.ProblemStatus, err error) {
	end := time.Now().Add(2 * time.Second)
	outdated := func(p skepapi.ProblemStatus) bool {
		return p.Condition == string(health.Routes) && p.Name != cluster.GatewayService && !serviceFails(status, p.ServiceID)
	}
	err = poll.Until(ctx, gatewayclient.PollInterval, func() (bool, error) {
		var all []skepapi.ProblemStatus
		err := rawapi.GetJSON(ctx, docker.Client(), "/skep/problems", &all)
		problems = slices.DeleteFunc(all, func(p skepapi.ProblemStatus) bool { return !concernsSites(p, status) })
		behind := len(problems) == 0 && failing(status) || slices.ContainsFunc(problems, outdated)
		return !behind || time.Now().After(end), err
	})
	return problems, err
}

// concernsSites reports whether `gateway status` shows a problem.
func concernsSites(p skepapi.ProblemStatus, status skepapi.GatewayStatus) bool {
	switch health.Kind(p.Condition) {
	case health.Gateway, health.Routes, health.Site, health.TaskHangs, health.Certificate:
		return true
	case health.Replicas:
		return serviceFails(status, p.ServiceID)
	}
	return false
}

func serviceFails(status skepapi.GatewayStatus, id string) bool {
	return slices.ContainsFunc(status.Services, func(s skepapi.RoutedService) bool { return s.ID == id && s.Failing })
}

// addProblems adds to the nodes and services of a status what only the list of problems has.
func addProblems(status skepapi.GatewayStatus, problems []skepapi.ProblemStatus) {
	for _, p := range problems {
		if i := slices.IndexFunc(status.Nodes, func(n skepapi.GatewayNode) bool { return n.ID == p.NodeID }); i >= 0 {
			status.Nodes[i].State, status.Nodes[i].Message = skepapi.GatewayFailed, p.Reason
		}
		for i, s := range status.Services {
			if s.ID == p.ServiceID && p.Condition != string(health.Certificate) && !slices.Contains(s.Problems, p.Reason) {
				status.Services[i].Problems = append(s.Problems, p.Reason)
			}
		}
	}
}

// failing reports whether a status has a failure. It decides if the list of problems cannot be read.
func failing(status skepapi.GatewayStatus) bool {
	return slices.ContainsFunc(status.Nodes, func(n skepapi.GatewayNode) bool { return n.State == skepapi.GatewayFailed }) ||
		!slices.ContainsFunc(status.Nodes, func(n skepapi.GatewayNode) bool { return n.State != skepapi.GatewayAbsent }) ||
		slices.ContainsFunc(status.Certificates.Wildcards, func(w skepapi.WildcardStatus) bool { return w.Certificate.Error != "" }) ||
		slices.ContainsFunc(status.Services, func(s skepapi.RoutedService) bool {
			return s.Failing || slices.ContainsFunc(s.URLs, func(u skepapi.RoutedURL) bool { return u.Certificate != nil && u.Certificate.Error != "" })
		})
}
