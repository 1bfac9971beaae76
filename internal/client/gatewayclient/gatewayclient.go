// Package gatewayclient describes the gateway's service, reads its status through the Engine API, prints it and waits for it.
// `skep gateway`, `skep node add`, the dashboard and the takeover from Traefik share it.
package gatewayclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/loglines"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// ErrDisabled is the error for a swarm without a gateway.
var ErrDisabled = errors.New("the swarm has no gateway; start one with: skep gateway enable")

// Status returns the state of the gateways, of their routes and of their certificates.
func Status(ctx context.Context, docker command.Cli) (status skepapi.GatewayStatus, err error) {
	err = rawapi.GetJSON(ctx, docker.Client(), "/skep/gateway", &status)
	return status, err
}

// ImportCertificates stores certificates, each a chain and its key in PEM, and returns their sorted host names and
// wildcards. It warns about those that are skipped because they have expired or a later one is stored.
func ImportCertificates(ctx context.Context, docker command.Cli, pems [][]byte) (names []string, err error) {
	for part := range slices.Chunk(pems, skepapi.MaxImport) {
		var req skepapi.CertificateImport
		for _, pem := range part {
			req.Certificates = append(req.Certificates, string(pem))
		}
		var imported skepapi.ImportedCertificates
		if err := rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/gateway/certificates", req, &imported); err != nil {
			return names, err
		}
		for _, reason := range imported.Skipped {
			fmt.Fprintln(docker.Err(), "Not imported:", reason)
		}
		names = append(names, imported.Names...)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

const (
	// Image is the image of the gateway's service.
	Image = cluster.GatewayImage + ":latest"
	// StallTime is how long a wait goes on while no further gateway starts.
	StallTime = 2 * time.Minute
	// PollInterval is the time between two requests of a wait.
	PollInterval = 200 * time.Millisecond
)

// Await waits until the gateway runs on all nodes that can have one. A failed gateway is an error only
// after grace, since it may restart until then.
func Await(ctx context.Context, docker command.Cli, grace time.Duration) (skepapi.GatewayStatus, error) {
	lastProgress, mostRunning, graceEnd := time.Now(), 0, time.Now().Add(grace)
	for {
		status, err := Status(ctx, docker)
		if err != nil {
			return status, err
		}
		running, starting := 0, ""
		for _, n := range status.Nodes {
			switch n.State {
			case skepapi.GatewayRunning:
				running++
			case skepapi.GatewayStarting:
				starting = strings.TrimSuffix(n.Name+": "+n.Message, ": ")
			case skepapi.GatewayFailed:
				if starting = n.Name; time.Now().Before(graceEnd) {
					continue
				}
				return status, fmt.Errorf("the gateway fails on node %s: %s", n.Name, gatewayFailure(ctx, docker.Client(), n))
			}
		}
		switch {
		case !status.Enabled:
			return status, ErrDisabled
		case starting == "" && running == 0:
			return status, errors.New("no node can run the gateway, so no host name is served; see: skep gateway status")
		case starting == "":
			return status, nil
		case running > mostRunning:
			lastProgress, mostRunning = time.Now(), running
		case time.Since(lastProgress) > StallTime:
			return status, fmt.Errorf("the gateway does not run yet on node %s%s; see: skep service ps %s",
				starting, gatewayProgress(ctx, docker.Client(), status.Nodes), cluster.GatewayService)
		}
		if err := poll.Sleep(ctx, PollInterval); err != nil {
			return status, err
		}
	}
}

// gatewayProgress says how far the update of the gateway and its new tasks are, as far as the API answers.
func gatewayProgress(ctx context.Context, api client.APIClient, nodes []skepapi.GatewayNode) (text string) {
	s, _ := api.ServiceInspect(ctx, cluster.GatewayService, client.ServiceInspectOptions{})
	if u := s.Service.UpdateStatus; u != nil {
		text = "; " + u.Message
	}
	tasks, _ := api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", cluster.GatewayService).Add("desired-state", "running")})
	for _, t := range tasks.Items {
		i := slices.IndexFunc(nodes, func(n skepapi.GatewayNode) bool { return n.ID == t.NodeID })
		if i >= 0 && t.Status.State != swarm.TaskStateRunning {
			text += fmt.Sprintf("; the task on %s is %s (%s)", nodes[i].Name, t.Status.State, cmp.Or(t.Status.Err, t.Status.Message))
		}
	}
	return sanitize.Line(text)
}

// gatewayFailure returns the last log line of the gateway task that failed last on a node, or else the node's message.
func gatewayFailure(ctx context.Context, api client.APIClient, n skepapi.GatewayNode) string {
	reason, last := n.Message, time.Time{}
	tasks, _ := api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", cluster.GatewayService).Add("node", n.ID)})
	for _, t := range tasks.Items {
		if t.Status.State == swarm.TaskStateFailed && t.CreatedAt.After(last) {
			reason, last = cmp.Or(loglines.Last(ctx, api, t.ID), reason), t.CreatedAt
		}
	}
	return fmt.Sprintf("%s; see: skep service logs %s", reason, cluster.GatewayService)
}
