package httpapi

import (
	"context"
	"io"
	"net/http"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Data knows where the data of volumes is, moves it and backs it up. *volumes.API implements it.
type Data interface {
	Volumes(ctx context.Context) ([]skepapi.NodeVolume, error)
	AddSizes(ctx context.Context, list []skepapi.NodeVolume)
	Move(ctx context.Context, volume string, req skepapi.MoveRequest, rights *cluster.ClientRights) (skepapi.TransferStatus, error)
	RemoveVolume(ctx context.Context, volume, node string, rights *cluster.ClientRights) error
	Transfers(ctx context.Context) ([]skepapi.TransferStatus, error)
	Losses(ctx context.Context) ([]skepapi.Loss, error)
	RecoverNode(ctx context.Context, node string, req skepapi.RecoverRequest) (skepapi.NodeRecovery, error)

	Targets(ctx context.Context) ([]skepapi.TargetStatus, error)
	PutTarget(ctx context.Context, r skepapi.TargetRequest) (skepapi.TargetStatus, error)
	RemoveTarget(ctx context.Context, name string) error
	Backups(ctx context.Context) ([]cluster.Backup, error)
	Run(ctx context.Context, r volumes.RunRequest) ([]cluster.Backup, error)
	Cancel(ctx context.Context, service string) ([]cluster.Backup, error)
	Accept(ctx context.Context, service string) ([]cluster.Backup, error)
	Restore(ctx context.Context, id string, req skepapi.RestoreRequest, rights *cluster.ClientRights) (skepapi.TransferStatus, error)
	RestoreService(ctx context.Context, req skepapi.ServiceRestore, rights *cluster.ClientRights) (skepapi.RestorePlan, error)
	Dump(ctx context.Context, id string, rights *cluster.ClientRights, w io.Writer) error
	Recovery(ctx context.Context) (skepapi.RecoveryPlan, error)
	StartRecovery(ctx context.Context) error
}

// dataHandlers serves the volumes of all nodes and their backups.
type dataHandlers struct{ control func() (Data, error) }

func (h *dataHandlers) routes() []route {
	return []route{
		{"GET /skep/volumes", reads, slow, 0, h.volumes},
		{"POST /skep/volumes/{name}/move", writes, slow, tiny, h.move},
		{"DELETE /skep/volumes/{name}", writes, slow, 0, h.removeVolume},
		{"GET /skep/transfers", reads, listing, 0, callHandler(h.control, Data.Transfers)},
		{"GET /skep/losses", reads, listing, 0, callHandler(h.control, Data.Losses)},
		{"POST /skep/nodes/{id}/recover", writes, slow, tiny, h.recoverNode},
		{"GET /skep/backups", reads, listing, 0, callHandler(h.control, Data.Backups)},
		{"POST /skep/services/{id}/backup", writes, slow, 0, h.run(cluster.BackupVolumes)},
		{"POST /skep/backups/run", writes, slow, 0, h.run(cluster.BackupSwarm)},
		{"POST /skep/services/{id}/backup/cancel", writes, slow, 0, h.ofService(Data.Cancel)},
		{"POST /skep/backups/cancel", writes, slow, 0, h.ofService(Data.Cancel)},
		{"POST /skep/services/{id}/backup/accept", writes, slow, 0, h.ofService(Data.Accept)},
		{"POST /skep/backups/accept", writes, slow, 0, h.ofService(Data.Accept)},
		{"POST /skep/backups/check", writes, slow, 0, h.run(cluster.BackupCheck)},
		{"POST /skep/backups/prune", writes, slow, 0, h.run(cluster.BackupPrune)},
		{"POST /skep/backups/restore", writes, slow, tiny, h.restoreService},
		{"POST /skep/backups/{id}/restore", writes, slow, tiny, h.restore},
		{"GET /skep/backups/{id}/dump", reads, streaming, 0, h.dump},
		{"GET /skep/backup-targets", reads, quick, 0, callHandler(h.control, Data.Targets)},
		{"POST /skep/backup-targets", writes, slow, spec, h.putTarget},
		{"DELETE /skep/backup-targets/{name}", writes, slow, 0, h.removeTarget},
		{"GET /skep/recovery", reads, quick, 0, callHandler(h.control, Data.Recovery)},
		{"POST /skep/recovery/start", writes, slow, 0, h.startRecovery},
	}
}

// volumes lists the volumes of all nodes. With size, it asks the nodes only about the volumes that the client sees.
func (h *dataHandlers) volumes(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	all, err := c.Volumes(r.Context())
	if err != nil {
		return err
	}
	return writeAs(w, r, http.StatusOK, all, func(shown []skepapi.NodeVolume) (any, error) {
		if boolParam(r.URL.Query(), "size") {
			c.AddSizes(r.Context(), shown)
		}
		return shown, nil
	})
}

func (h *dataHandlers) move(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.MoveRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return callHandler(h.control, func(c Data, ctx context.Context) (skepapi.TransferStatus, error) {
		return c.Move(ctx, r.PathValue("name"), req, rightsOf(r).Rights())
	})(w, r)
}

func (h *dataHandlers) recoverNode(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.RecoverRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}

	return callHandler(h.control, func(c Data, ctx context.Context) (skepapi.NodeRecovery, error) {
		return c.RecoverNode(ctx, r.PathValue("id"), req)
	})(w, r)
}

func (h *dataHandlers) removeVolume(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	return noContent(w, c.RemoveVolume(r.Context(), r.PathValue("name"), r.URL.Query().Get("node"), rightsOf(r).Rights()))
}

func (h *dataHandlers) run(kind cluster.BackupKind) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		req := volumes.RunRequest{Kind: kind, Service: r.PathValue("id"), Rights: rightsOf(r).Rights()}
		if kind == cluster.BackupCheck && !boolParam(r.URL.Query(), "quick") {
			req.Percent = 100 // the check reads all of the data
		}
		return callHandler(h.control, func(c Data, ctx context.Context) ([]cluster.Backup, error) { return c.Run(ctx, req) })(w, r)
	}
}

// ofService returns the handler for a call that takes the service in the path, or "" if the path has none.
func (h *dataHandlers) ofService(call func(Data, context.Context, string) ([]cluster.Backup, error)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		return callHandler(h.control, func(c Data, ctx context.Context) ([]cluster.Backup, error) { return call(c, ctx, r.PathValue("id")) })(w, r)
	}
}

func (h *dataHandlers) restore(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.RestoreRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return callHandler(h.control, func(c Data, ctx context.Context) (skepapi.TransferStatus, error) {
		return c.Restore(ctx, r.PathValue("id"), req, rightsOf(r).Rights())
	})(w, r)
}

func (h *dataHandlers) restoreService(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.ServiceRestore
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return callHandler(h.control, func(c Data, ctx context.Context) (skepapi.RestorePlan, error) {
		return c.RestoreService(ctx, req, rightsOf(r).Rights())
	})(w, r)
}

func (h *dataHandlers) dump(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	return endArchive(c.Dump(r.Context(), r.PathValue("id"), rightsOf(r).Rights(), w))
}

func (h *dataHandlers) putTarget(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.TargetRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return callHandler(h.control, func(c Data, ctx context.Context) (skepapi.TargetStatus, error) { return c.PutTarget(ctx, req) })(w, r)
}

func (h *dataHandlers) removeTarget(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	return noContent(w, c.RemoveTarget(r.Context(), r.PathValue("name")))
}

func (h *dataHandlers) startRecovery(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	return noContent(w, c.StartRecovery(r.Context()))
}
