package stacks

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// gatewayAnswerTime is how long a change of maintenance waits for the gateways, before and after it is stored.
const gatewayAnswerTime = 3 * time.Second

// maintainer begins and ends the maintenance of stacks.
type maintainer struct {
	calls   *calls.Table
	askNode func(ctx context.Context, nodeID, kind string, req any) ([]byte, error)
}

// Maintenance returns whether a stack is in maintenance, and what that covers. It also answers without a leader.
func (a *API) Maintenance(ctx context.Context, c cluster.StackCall[struct{}]) (skepapi.MaintenanceStatus, error) {
	return calls.Ask(ctx, a.calls, "stack.maintenance", c, a.maintainer.status)
}

func (m maintainer) status(_ context.Context, c cluster.StackCall[struct{}]) (skepapi.MaintenanceStatus, error) {
	v := m.calls.Store.View()
	if err := checkMaintainer(v, c.Stack, c.Rights); err != nil {
		return skepapi.MaintenanceStatus{}, err
	}

	return maintenanceStatus(v, c.Stack), nil
}

// BeginMaintenance has the gateways answer the visitors of a stack with a page. If they do so already, it replaces the page.
func (a *API) BeginMaintenance(ctx context.Context, c cluster.StackCall[skepapi.MaintenanceRequest]) (skepapi.MaintenanceStatus, error) {
	return calls.Ask(ctx, a.calls, "stack.maintenance.begin", c, a.maintainer.begin)
}

func (m maintainer) begin(ctx context.Context, c cluster.StackCall[skepapi.MaintenanceRequest]) (skepapi.MaintenanceStatus, error) {
	if err := m.checkBeginning(ctx, c); err != nil {
		return skepapi.MaintenanceStatus{}, err
	}

	err := Edit(ctx, m.calls, c.Stack, func(_ store.View, s *cluster.Stack) error {
		if s.Removing {
			return s.ErrRemoving()
		}

		next := cluster.Maintenance{Since: time.Now().UTC(), Who: c.Who}
		if s.Maintenance != nil {
			next = *s.Maintenance
		}
		next.Page = string(c.Body.Page)
		s.Maintenance = &next

		return nil
	})
	if err != nil {
		return skepapi.MaintenanceStatus{}, err
	}

	return m.await(ctx, c.Stack), nil
}

// checkBeginning returns an error if a client may not begin a maintenance, or a gateway would ignore it.
func (m maintainer) checkBeginning(ctx context.Context, c cluster.StackCall[skepapi.MaintenanceRequest]) error {
	v := m.calls.Store.View()
	if err := checkMaintainer(v, c.Stack, c.Rights); err != nil {
		return err
	}

	if len(c.Body.Page) > cluster.MaxMaintenancePage {
		return errs.Invalidf("the page may have at most %d KiB", cluster.MaxMaintenancePage>>10)
	}
	if !utf8.Valid(c.Body.Page) {
		return errs.Invalidf("the page must be HTML in UTF-8")
	}

	// A gateway keeps running when the daemon of its node is upgraded.
	failures := m.askGateways(ctx, v, nodeapi.MaintenanceQuery{})
	maps.DeleteFunc(failures, func(_ string, err error) bool { return !errdefs.IsNotImplemented(err) })
	if len(failures) > 0 {
		return errs.Conflictf("maintenance needs the gateway of skep %s on node %s: finish the upgrade with 'skep gateway update'",
			cluster.CurrentRelease, strings.Join(slices.Sorted(maps.Keys(failures)), ", "))
	}

	return nil
}

// EndMaintenance lets the visitors of a stack reach its services again.
func (a *API) EndMaintenance(ctx context.Context, c cluster.StackCall[struct{}]) (skepapi.MaintenanceStatus, error) {
	return calls.Ask(ctx, a.calls, "stack.maintenance.end", c, a.maintainer.end)
}

func (m maintainer) end(ctx context.Context, c cluster.StackCall[struct{}]) (skepapi.MaintenanceStatus, error) {
	v := m.calls.Store.View()
	if err := checkMaintainer(v, c.Stack, c.Rights); err != nil {
		return skepapi.MaintenanceStatus{}, err
	}

	if status := maintenanceStatus(v, c.Stack); status.Maintenance == nil {
		return status, nil
	}

	err := Edit(ctx, m.calls, c.Stack, func(_ store.View, s *cluster.Stack) error {
		s.Maintenance = nil
		return nil
	})
	if err != nil {
		return skepapi.MaintenanceStatus{}, err
	}

	return m.await(ctx, c.Stack), nil
}

// checkMaintainer returns an error if a stack is not a client's, or does not exist. It asks for no seal, since maintenance
// runs nothing with an admin's rights.
func checkMaintainer(v store.View, stack string, rights *cluster.ClientRights) error {
	exists := store.Stacks.Get(v, stack) != nil || len(store.ServicesOf(v, stack)) > 0
	if !exists || !rights.HasStack(stack) {
		return errs.NotFoundf("stack %.255s not found", stack)
	}

	return nil
}

func maintenanceStatus(v store.View, stack string) skepapi.MaintenanceStatus {
	status := skepapi.MaintenanceStatus{Maintenance: skepapi.MaintenanceOf(store.Stacks.Get(v, stack))}

	for _, s := range sitesOf(v, stack) {
		status.Sites = append(status.Sites, s.Spec.Name)

		mode := s.Spec.Mode.Replicated
		noReplicas := mode != nil && mode.Replicas != nil && *mode.Replicas == 0
		if noReplicas && cluster.IdleTime(s.Options()) == 0 {
			status.Stopped = append(status.Stopped, s.Spec.Name)
		}
	}

	for _, s := range store.ServicesOf(v, stack) {
		for _, port := range s.Ports {
			status.Ports = append(status.Ports, fmt.Sprintf("%d/%s (%s)", port.PublishedPort, port.Protocol, s.Spec.Name))
		}
	}

	slices.Sort(status.Sites)
	slices.Sort(status.Stopped)
	slices.Sort(status.Ports)

	return status
}

// sitesOf returns the services of a stack that the gateway serves.
func sitesOf(v store.View, stack string) []*cluster.Service {
	return slices.DeleteFunc(store.ServicesOf(v, stack), func(s *cluster.Service) bool {
		routes := v.Routes()[s.ID]
		return v.Gateway() == nil || routes == nil || len(routes.Routes)+len(routes.Upstreams) == 0
	})
}

// await returns the status of a stack's maintenance once the gateways act on it, so that a script can go on
// with work that no visitor may disturb.
func (m maintainer) await(ctx context.Context, stack string) skepapi.MaintenanceStatus {
	v := m.calls.Store.View()

	var query nodeapi.MaintenanceQuery
	for _, s := range sitesOf(v, stack) {
		query.Services = append(query.Services, s.ID)
		query.Want = nodeapi.MaintenanceOf(store.MaintenanceOf(v, s))
	}

	status := maintenanceStatus(v, stack)
	status.Unconfirmed = slices.Sorted(maps.Keys(m.askGateways(ctx, v, query)))

	return status
}

// askGateways sends a query to each node whose gateway serves, and returns the errors by the host names of the nodes.
func (m maintainer) askGateways(ctx context.Context, v store.View, query nodeapi.MaintenanceQuery) map[string]error {
	if v.Gateway() == nil {
		return nil
	}

	nodes := map[*cluster.Node]bool{}
	for _, t := range v.TasksOf(v.Gateway().ID) {
		if n := v.Node(t.NodeID); n != nil && t.Active() && t.Status.Serving {
			nodes[n] = true
		}
	}

	ctx, cancel := context.WithTimeout(ctx, gatewayAnswerTime)
	defer cancel()

	var mu sync.Mutex
	var group sync.WaitGroup
	failures := map[string]error{}
	for n := range nodes {
		group.Go(func() {
			if _, err := m.askNode(ctx, n.ID, nodeapi.KindMaintenance, query); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failures[n.Hostname()] = err
			}
		})
	}
	group.Wait()

	return failures
}
