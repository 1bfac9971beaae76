package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Stacks keeps the records of stacks. *stacks.API implements it.
type Stacks interface {
	List(ctx context.Context, rights *cluster.ClientRights) ([]skepapi.StackStatus, error)
	History(context.Context, cluster.StackCall[int]) (skepapi.History, error)
	Submit(context.Context, cluster.StackCall[skepapi.Submission]) (skepapi.Plan, error)
	Accept(context.Context, cluster.StackCall[struct{}]) (*cluster.Revision, error)
	Cancel(context.Context, cluster.StackCall[struct{}]) (struct{}, error)
	Seals(ctx context.Context) ([]skepapi.SealStatus, error)
	Seal(ctx context.Context, stack string, r skepapi.SealRequest) (skepapi.SealStatus, error)
	Unseal(ctx context.Context, stack string) (skepapi.SealStatus, error)
	ImageRights(ctx context.Context, stack string) (nodeapi.ImageRights, error)
	Built(ctx context.Context, stack, digest string) error
	Values(context.Context, cluster.StackCall[skepapi.ValuesQuery]) (skepapi.DeployInput, error)
	SetValues(context.Context, cluster.StackCall[skepapi.ValuesChange]) (struct{}, error)
	Maintenance(context.Context, cluster.StackCall[struct{}]) (skepapi.MaintenanceStatus, error)
	BeginMaintenance(context.Context, cluster.StackCall[skepapi.MaintenanceRequest]) (skepapi.MaintenanceStatus, error)
	EndMaintenance(context.Context, cluster.StackCall[struct{}]) (skepapi.MaintenanceStatus, error)
	Settings(context.Context, cluster.StackCall[struct{}]) (skepapi.StackSettings, error)
	SetSettings(context.Context, cluster.StackCall[skepapi.SettingsChange]) (skepapi.StackSettings, error)
	CheckRestore(context.Context, cluster.StackCall[struct{}]) (cluster.RestoreCheck, error)
	SetExpiry(context.Context, cluster.StackCall[skepapi.ExpiryRequest]) (time.Time, error)
	Remove(context.Context, cluster.StackCall[skepapi.RemovalRequest]) (skepapi.StackInventory, error)
	Removals(context.Context, cluster.StackCall[struct{}]) ([]skepapi.RemovedStack, error)
	Purge(context.Context, cluster.StackCall[skepapi.PurgeRequest]) (skepapi.PurgePlan, error)
	RestoreValues(context.Context, cluster.StackCall[skepapi.ValuesRestore]) (skepapi.StackInventory, error)
}

// stackHandlers serves stacks and their deploys.
type stackHandlers struct {
	control func() (Stacks, error)
	server  *Server // for its authorization plugins
}

func (h *stackHandlers) routes() []route {
	return []route{
		{"GET /skep/stacks", reads, listing, 0, h.list},
		{"GET /skep/stacks/{name}/revisions", reads, listing, 0, stackCall(h.control, Stacks.History, firstRevision)},
		{"POST /skep/stacks/{name}/revisions", writes, slow, huge, stackCall(h.control, Stacks.Submit, h.submission)},
		{"POST /skep/stacks/{name}/deploy", writes, slow, 0, refuseOldDeploy},
		{"POST /skep/stacks/{name}/check", writes, slow, 0, stackCall(h.control, Stacks.CheckRestore, noBody)},
		{"POST /skep/stacks/{name}/accept", writes, slow, 0, stackCall(h.control, Stacks.Accept, noBody)},
		{"POST /skep/stacks/{name}/cancel", writes, slow, 0, stackCall(h.control, Stacks.Cancel, noBody)},
		{"GET /skep/seals", reads, listing, 0, callHandler(h.control, Stacks.Seals)},
		{"POST /skep/stacks/{name}/seal", writes, slow, spec, h.seal},
		{"DELETE /skep/stacks/{name}/seal", writes, slow, 0, h.unseal},
		{"GET /skep/stacks/{name}/values", reads, slow, 0, stackCall(h.control, Stacks.Values, valuesQuery)},
		{"POST /skep/stacks/{name}/values", writes, slow, huge, stackCall(h.control, Stacks.SetValues, jsonBody)},
		{"GET /skep/stacks/{name}/maintenance", reads, listing, 0, stackCall(h.control, Stacks.Maintenance, noBody)},
		{"POST /skep/stacks/{name}/maintenance", writes, slow, 2 * cluster.MaxMaintenancePage, stackCall(h.control, Stacks.BeginMaintenance, jsonBody)},
		{"DELETE /skep/stacks/{name}/maintenance", writes, slow, 0, stackCall(h.control, Stacks.EndMaintenance, noBody)},
		{"GET /skep/stacks/{name}/settings", reads, slow, 0, stackCall(h.control, Stacks.Settings, noBody)},
		{"POST /skep/stacks/{name}/settings", writes, slow, spec, stackCall(h.control, Stacks.SetSettings, jsonBody)},
		{"POST /skep/stacks/{name}/expiry", writes, slow, tiny, stackCall(h.control, Stacks.SetExpiry, jsonBody)},
		{"GET /skep/removals", reads, listing, 0, stackCall(h.control, Stacks.Removals, noBody)},
		{"POST /skep/stacks/{name}/remove", writes, slow, tiny, stackCall(h.control, Stacks.Remove, jsonBody)},
		{"POST /skep/stacks/{name}/purge", writes, slow, spec, stackCall(h.control, Stacks.Purge, jsonBody)},
		{"POST /skep/stacks/{name}/restore-values", writes, slow, tiny, stackCall(h.control, Stacks.RestoreValues, jsonBody)},
	}
}

// stackCall returns the handler of a call about the stack in the path. The manager applies the client's rights.
func stackCall[C, In, Out any](control func() (C, error), call func(C, context.Context, cluster.StackCall[In]) (Out, error),
	read func(*http.Request) (In, error),
) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		body, err := read(r)
		if err != nil {
			return err
		}
		return callHandler(control, func(c C, ctx context.Context) (access.Public, error) {
			out, err := call(c, ctx, callOf(r, body))
			return access.Public{Value: out}, err
		})(w, r)
	}
}

// callOf returns the call of a request about the stack in its path.
func callOf[T any](r *http.Request, body T) cluster.StackCall[T] {
	return cluster.StackCall[T]{
		Stack: r.PathValue("name"), Rights: rightsOf(r).Rights(), Client: access.ClientName(rightsOf(r)),
		Who: cmp.Or(submitterOf(r).Name, cluster.Root), Body: body,
	}
}

func jsonBody[T any](r *http.Request) (body T, err error) {
	err = readJSON(r, &body)
	return body, err
}

func noBody(*http.Request) (struct{}, error) { return struct{}{}, nil }

func valuesQuery(r *http.Request) (skepapi.ValuesQuery, error) {
	q := r.URL.Query()
	return skepapi.ValuesQuery{Previews: q.Get("previews") == "1", Reveal: q.Get("reveal") == "1"}, nil
}

func (h *stackHandlers) list(w http.ResponseWriter, r *http.Request) error {
	return callHandler(h.control, func(c Stacks, ctx context.Context) ([]skepapi.StackStatus, error) {
		return c.List(ctx, rightsOf(r).Rights())
	})(w, r)
}

func (h *stackHandlers) seal(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.SealRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return callHandler(h.control, func(c Stacks, ctx context.Context) (skepapi.SealStatus, error) {
		return c.Seal(ctx, r.PathValue("name"), req)
	})(w, r)
}

func (h *stackHandlers) unseal(w http.ResponseWriter, r *http.Request) error {
	return callHandler(h.control, func(c Stacks, ctx context.Context) (skepapi.SealStatus, error) {
		return unsealStack(ctx, c, h.server.Sockets, r.PathValue("name"))
	})(w, r)
}
