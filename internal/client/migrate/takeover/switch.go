package takeover

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/client/migrate/traefik"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// takenOver is a constraint that no node meets. It stops a global service.
const takenOver = "node.id==taken-over-by-" + cluster.GatewayService

// How long Traefik's tasks may take to stop, and nodes to release the ports afterwards.
const (
	stopGrace = 30 * time.Second
	portGrace = 8 * time.Second
)

// run carries out the takeover. The slow steps come first, while Traefik still serves and the gateway waits.
func (t *takeover) run(ctx context.Context) error {
	out, name := t.docker.Out(), t.from.Spec.Name
	if err := t.storeCertificates(ctx); err != nil {
		return err
	}
	err := t.Write(ctx, t.gateway != nil, t.settings, func(spec *swarm.ServiceSpec) {
		traefik.Merge(spec.Labels, t.setup.Labels)
		t.ApplyLabels(spec.Labels)
		if nodes := t.nodes(); len(nodes) > 0 {
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: nodes}
		}
		setAwaited(spec, name)
	})
	if err != nil {
		return err
	}
	if err := t.awaitServices(ctx); err != nil {
		return fmt.Errorf("%w\nTraefik still serves. Run this again to go on, or `skep gateway disable` to give up", err)
	}
	// From here on nothing serves the ports, so an interrupt must not end the command.
	ctx = context.WithoutCancel(ctx)
	fmt.Fprintf(out, "Taking ports %d and %d from service %s.\n", t.settings.HTTPPort, t.settings.HTTPSPort, name)
	tasks, err := runningTasks(ctx, t.docker.Client(), t.from.ID)
	if err != nil {
		return err
	}
	if err := stack.UpdateService(ctx, t.docker.Client(), t.from.ID, t.release); err != nil {
		return fmt.Errorf("service %s: %w\nRun this again to go on", name, err)
	}
	if t.from.onOwnNodes() {
		t.awaitEnd(ctx, tasks)
	}
	return t.resume(ctx, name)
}

// setAwaited sets the service for whose ports a gateway waits, or lets it start if name is empty.
func setAwaited(gateway *swarm.ServiceSpec, name string) {
	placement := swarm.Placement{}
	if p := gateway.TaskTemplate.Placement; p != nil {
		placement = *p
	}
	placement.Constraints = slices.DeleteFunc(slices.Clone(placement.Constraints), func(c string) bool { return strings.HasPrefix(c, cluster.AwaitConstraint) })
	if name != "" {
		placement.Constraints = append(placement.Constraints, cluster.AwaitConstraint+name)
	}
	gateway.TaskTemplate.Placement = &placement
}

func (t *takeover) storeCertificates(ctx context.Context) error {
	names, err := gatewayclient.ImportCertificates(ctx, t.docker, t.stored)
	if err != nil {
		return err
	} else if len(names) > 0 {
		fmt.Fprintf(t.docker.Out(), "Imported the certificates of %s.\n", sanitize.Line(strings.Join(names, ", ")))
	}
	for _, pem := range t.own {
		spec := swarm.SecretSpec{Data: pem, Annotations: swarm.Annotations{
			Name: fmt.Sprintf("traefik-certificate-%.4x", sha256.Sum256(pem)), Labels: map[string]string{labels.GatewayCert: "true"},
		}}
		if _, err := t.docker.Client().SecretCreate(ctx, client.SecretCreateOptions{Spec: spec}); err == nil {
			fmt.Fprintf(t.docker.Out(), "Created the secret %s.\n", spec.Name)
		} else if !errdefs.IsAlreadyExists(err) && !errdefs.IsConflict(err) {
			return err
		}
	}
	return nil
}

// awaitServices waits until each service that ran has a task which the gateway can reach.
func (t *takeover) awaitServices(ctx context.Context) error {
	wasRunning, announced := map[string]bool{}, map[string]bool{}
	for _, s := range t.services {
		wasRunning[s.ID] = s.ID != t.from.ID && s.ServiceStatus != nil && s.ServiceStatus.RunningTasks > 0
	}
	for lastProgress, fewest := time.Now(), len(wasRunning); ; {
		status, err := gatewayclient.Status(ctx, t.docker)
		if err != nil {
			return err
		}
		var pending []string
		for _, s := range status.Services {
			if s.Unattached > 0 && s.ID != t.from.ID && !announced[s.ID] {
				fmt.Fprintf(t.docker.Out(), "Service %s gets a rolling update, so that the gateway can reach its tasks.\n", s.Name)
				announced[s.ID] = true
			}
			// A service is pending if it ran, has no reachable task and is not idle, and if it either gets the rolling
			// update or would get requests from the gateway.
			if wasRunning[s.ID] && s.Serving == 0 && !s.Idle && (announced[s.ID] || t.serves(s.Name)) {
				pending = append(pending, s.Name)
			}
		}
		switch stalled := time.Since(lastProgress) > gatewayclient.StallTime; {
		case len(pending) == 0 || stalled && t.Force:
			return nil
		case len(pending) < fewest:
			lastProgress, fewest = time.Now(), len(pending)
		case stalled:
			return fmt.Errorf("the gateway reaches no task of %s; see: skep service ps %s (--force goes on without)", strings.Join(pending, ", "), pending[0])
		}
		if err := poll.Sleep(ctx, gatewayclient.PollInterval); err != nil {
			return err
		}
	}
}

// serves reports whether the gateway would send requests to a service.
func (t *takeover) serves(service string) bool {
	return slices.ContainsFunc(t.preview.Rows, func(r traefik.Row) bool {
		return r.Service == service && (r.HTTP == traefik.Served || r.HTTPS == traefik.Served)
	})
}

// release edits Traefik's spec so that it gives up the gateway's ports, and stops unless it has entry points on other
// ports. All of that is one update, so that a rollback undoes it.
func (t *takeover) release(spec *swarm.ServiceSpec) {
	if spec.EndpointSpec != nil {
		spec.EndpointSpec.Ports = slices.DeleteFunc(spec.EndpointSpec.Ports, t.settings.Needs)
	}
	if t.from.onOwnNodes() || !t.keepsRunning() {
		// The tasks hold the ports on their nodes, or are to stop anyway. Parallelism 0 updates all of them at once.
		spec.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStopFirst, FailureAction: swarm.UpdateFailureActionContinue}
	}
	if t.keepsRunning() {
		return
	}
	maps.DeleteFunc(spec.Labels, func(name, _ string) bool { return strings.EqualFold(name, "traefik.enable") })
	spec.Labels["traefik.enable"] = "false" // the gateway has its routers and middlewares now
	if r := spec.Mode.Replicated; r != nil {
		r.Replicas = new(uint64(0))
	} else if p := spec.TaskTemplate.Placement; p != nil {
		p.Constraints = append(p.Constraints, takenOver)
	} else {
		spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{takenOver}}
	}
}

// awaitEnd waits up to stopGrace until none of Traefik's tasks in before runs. A timeout is no error, since the gateway
// reports a port that stays in use.
func (t *takeover) awaitEnd(ctx context.Context, before []swarm.Task) {
	ctx, cancel := context.WithTimeout(ctx, stopGrace)
	defer cancel()
	_ = poll.Until(ctx, gatewayclient.PollInterval/4, func() (bool, error) {
		running, err := runningTasks(ctx, t.docker.Client(), t.from.ID)
		return err == nil && !slices.ContainsFunc(running, func(a swarm.Task) bool {
			return slices.ContainsFunc(before, func(b swarm.Task) bool { return a.ID == b.ID })
		}), nil
	})
}

// awaitRelease waits up to portGrace until the leader has taken the gateway's ports from the endpoint of a service. Until
// then the leader refuses to start the gateway.
func (t *takeover) awaitRelease(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, portGrace)
	defer cancel()
	_ = poll.Until(ctx, gatewayclient.PollInterval/4, func() (bool, error) {
		s, err := t.docker.Client().ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		return !slices.ContainsFunc(s.Service.Endpoint.Ports, t.settings.Needs), err
	})
}

// resume starts the waiting gateway once the named service has released its ports. If the gateway does not start, the
// service gets the ports back.
func (t *takeover) resume(ctx context.Context, name string) error {
	ctx = context.WithoutCancel(ctx)
	t.awaitRelease(ctx, name)
	err := stack.UpdateService(ctx, t.docker.Client(), cluster.GatewayService, func(spec *swarm.ServiceSpec) { setAwaited(spec, "") })
	var status skepapi.GatewayStatus
	if err == nil {
		status, err = gatewayclient.Await(ctx, t.docker, portGrace)
	}
	undoCommand := fmt.Sprintf("skep gateway disable && skep service rollback %s", name)
	if err != nil {
		if undoErr := t.goBack(ctx, name); undoErr != nil {
			return fmt.Errorf("%w\nService %s did not get its ports back (%v): run `%s`", err, name, undoErr, undoCommand)
		}
		return fmt.Errorf("%w\nThe takeover is undone, and service %s has its ports again", err, name)
	}
	fmt.Fprintln(t.docker.Out())
	gatewayclient.Print(t.docker.Out(), status, time.Now())
	fmt.Fprintf(t.docker.Out(), "\nThe gateway has taken over. To go back: %s\nTo stay, remove Traefik or its ports from its stack file.\n", undoCommand)
	return nil
}

// goBack restores the gateway as it was before the takeover, and the spec of Traefik.
func (t *takeover) goBack(ctx context.Context, name string) error {
	api := t.docker.Client()
	s, err := api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	if s.Service.PreviousSpec == nil {
		return errors.New("it has no previous spec")
	}
	// A gateway that was already waiting is left from an interrupted takeover, and is removed like a new one.
	if g := t.gateway; g != nil && cluster.AwaitedService(&g.Spec) == "" {
		err = stack.UpdateService(ctx, t.docker.Client(), g.ID, func(spec *swarm.ServiceSpec) { *spec = g.Spec })
	} else {
		_, err = api.ServiceRemove(ctx, cluster.GatewayService, client.ServiceRemoveOptions{})
	}
	if err != nil {
		return err
	}
	_, err = api.ServiceUpdate(ctx, s.Service.ID, client.ServiceUpdateOptions{Version: s.Service.Version, Spec: s.Service.Spec, Rollback: "previous"})
	return err
}
