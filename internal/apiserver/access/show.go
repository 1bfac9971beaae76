package access

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Public is an answer that every client of its route may see as it is. It is for types that this package cannot name.
type Public struct{ Value any }

// Show returns the part of an answer that the client may see. It removes what is not the client's from a list, and what its
// role hides from each object. It changes copies, because the state of the swarm is shared. A limited client's answer of an
// unknown type is refused.
func Show[T any](ctx context.Context, r *Request, answer T) (T, error) {
	if r.id == nil {
		return answer, nil
	}
	shown, err := view{r.scope}.show(ctx, answer)
	if err != nil {
		var none T
		return none, err
	}
	return shown.(T), nil
}

// view makes answers for a client.
type view struct{ *scope }

func (r view) show(ctx context.Context, answer any) (any, error) {
	switch v := answer.(type) {
	case Public, system.VersionResponse, []swarm.Node, swarm.Node, skepapi.Usage, []skepapi.NodeDisk, []skepapi.RebootStatus:
		// They describe the host and the swarm.
	case container.CreateResponse, container.UpdateResponse, container.WaitResponse, container.StatsResponse,
		[]container.FilesystemChange, container.ExecInspectResponse, network.CreateResponse, swarm.ServiceCreateResponse,
		swarm.ServiceUpdateResponse, []cluster.ScaleStep, control.Job, skepapi.TransferStatus, cluster.Mute:
		// They describe the object that has been checked.
	case container.PruneReport, image.PruneReport, network.PruneReport, volume.PruneReport, []image.DeleteResponse,
		registry.DistributionInspect, registry.AuthResponse, []registry.SearchResult:
		// They report what the request has done.
	case []skepapi.StackStatus, skepapi.RestorePlan, skepapi.Figures, skepapi.Requests:
		// The manager has filtered it; see Request.Rights.
	case container.ExecCreateResponse:
		r.guard.execs.add(r.id, v.ID) // only this client may use the exec
	case plugin.Plugin:
		return hideInPlugin(v), nil
	case plugin.ListResponse:
		return plugin.ListResponse(each(v, hideInPlugin)), nil
	case swarm.Swarm:
		v.JoinTokens, v.ClusterInfo = swarm.JoinTokens{}, r.hideInCluster(v.ClusterInfo)
		return v, nil
	case system.Info:
		if c := v.Swarm.Cluster; c != nil {
			v.Swarm.Cluster = new(r.hideInCluster(*c))
		}
		return v, nil
	case volume.Volume: // creating a volume returns one that exists
		if !r.ownsVolume(&v) {
			return nil, noVolume(v.Name)
		}
		return r.hideInVolume(v), nil
	case network.Inspect:
		return r.showNetwork(v), nil
	default:
		if shown := r.hide(answer); shown != nil {
			return shown, nil
		}
		if shown := r.showList(ctx, answer); shown != nil {
			return shown, nil
		}
		return nil, errs.Deniedf("%s needs the role %s for the whole swarm: its answer (%T) is not classified for other clients",
			r.pattern, admin, answer)
	}
	return answer, nil
}

// showList returns the client's part of a list, or nil for an unknown type.
func (r view) showList(ctx context.Context, answer any) any {
	switch v := answer.(type) {
	case []container.Summary:
		return each(filter(v, func(c *container.Summary) bool { return r.ownsContainer(ctx, c.Labels) }), r.hideInSummary)
	case []swarm.Service:
		return each(filter(v, func(s *swarm.Service) bool { return r.ownsService(ctx, s) }), r.hideInService)
	case []swarm.Task:
		return each(r.ownTasks(ctx, v), r.hideInTask)
	case []control.Job:
		return filter(v, func(j *control.Job) bool { return r.id.Owns(r.serviceLabels(ctx)[j.ID]) })
	case []skepapi.SealStatus:
		return filter(v, func(s *skepapi.SealStatus) bool { return r.id.Owns(map[string]string{cluster.LabelStack: s.Stack}) })
	case []skepapi.ProblemStatus:
		return r.showProblems(ctx, v)
	case []cluster.Happening:
		return r.showTimeline(ctx, v)
	case []skepapi.Loss:
		return filter(v, func(x *skepapi.Loss) bool {
			isForeign := func(id string) bool { return !r.id.Owns(r.serviceLabels(ctx)[id]) }
			return !r.id.Scoped() || len(x.ServiceIDs) > 0 && !slices.ContainsFunc(x.ServiceIDs, isForeign)
		})
	case []skepapi.Risk:
		return filter(v, func(x *skepapi.Risk) bool { return x.ServiceID == "" || r.id.Owns(r.serviceLabels(ctx)[x.ServiceID]) })
	case skepapi.AlertList:
		return r.showAlerts(ctx, v)
	case skepapi.GatewayStatus:
		if r.id.Scoped() { // the errors of wildcards may quote a provider
			v.Certificates, v.Entry = skepapi.CertificateOverview{}, skepapi.EntryStatus{}
			v.Settings.EntrySettings = cluster.EntrySettings{} // it has the names of other stacks
			v.PublishedAddrs = nil
			v.Nodes = each(v.Nodes, func(n skepapi.GatewayNode) skepapi.GatewayNode {
				if n.State == skepapi.GatewayFailed { // the reason may name the objects of any stack
					n.Message = forAdmins
				}
				return n
			})
		}
		v.Services = filter(v.Services, func(s *skepapi.RoutedService) bool { return r.id.Owns(r.serviceLabels(ctx)[s.ID]) })
		return v
	case []swarm.Secret:
		given := r.givenPayloads(ctx)
		return filter(v, func(s *swarm.Secret) bool { return r.id.Owns(s.Spec.Labels) || given[s.ID] })
	case []swarm.Config:
		given := r.givenPayloads(ctx)
		return each(filter(v, func(c *swarm.Config) bool { return r.id.Owns(c.Spec.Labels) || given[c.ID] }), r.hideInConfig)
	case []network.Inspect:
		return r.showNetworks(ctx, v)
	case volume.ListResponse:
		v.Volumes = each(filter(v.Volumes, r.ownsVolume), r.hideInVolume)
		return v
	case []image.Summary:
		if !r.id.Scoped() {
			return v
		}
		mine := r.containers(ctx)
		return filter(v, func(i *image.Summary) bool {
			return slices.ContainsFunc(mine, func(c container.Summary) bool { return c.ImageID == i.ID })
		})
	}
	return r.showData(ctx, answer)
}

// filter returns a new list with the objects for which mine returns true.
func filter[T any](list []T, mine func(*T) bool) []T {
	out := make([]T, 0, len(list))
	for i := range list {
		if mine(&list[i]) {
			out = append(out, list[i])
		}
	}
	return out
}

// each returns a new list with f of each object.
func each[T any](list []T, f func(T) T) []T {
	out := slices.Clone(list)
	for i := range out {
		out[i] = f(out[i])
	}
	return out
}

func (r view) showNetworks(ctx context.Context, all []network.Inspect) []network.Inspect {
	if !r.id.Scoped() {
		return all
	}
	used := r.usedNetworks(ctx)
	return each(filter(all, func(n *network.Inspect) bool { return r.id.Owns(n.Labels) || predefined(n.Name) || used[n.ID] }), r.showNetwork)
}

// showNetwork hides the other members of a network that is not the client's.
func (r view) showNetwork(n network.Inspect) network.Inspect {
	if !r.id.Owns(n.Labels) {
		n.Containers, n.Services, n.Peers = nil, nil, nil
	}
	return n
}
