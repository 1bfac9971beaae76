package httpapi

import (
	"context"
	"io"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Member is this node's membership in a swarm.
type Member interface {
	// Info returns the section Swarm of /info. It does not block.
	Info(ctx context.Context) swarm.Info
	Init(ctx context.Context, req swarm.InitRequest) (nodeID string, err error)
	Join(ctx context.Context, req swarm.JoinRequest) error
	Leave(ctx context.Context, force bool) error
	Unlock(ctx context.Context, key string) error
	// Backup writes the state of the swarm, including keys and secrets, without encryption.
	Backup(ctx context.Context, w io.Writer) error
	// Restore creates a swarm from a backup. It uses only the addresses in req.
	Restore(ctx context.Context, r io.Reader, req swarm.InitRequest) (nodeID string, err error)
	Recover(ctx context.Context, req skepapi.RecoveryRequest) (skepapi.RecoveryPlan, error)
}

// UpdateFlags says which tokens and keys are rotated with an update of the swarm.
type UpdateFlags = control.UpdateFlags

// Cluster is the swarm as an object.
type Cluster interface {
	Get(ctx context.Context) (swarm.Swarm, error)
	Update(ctx context.Context, version uint64, spec swarm.Spec, flags UpdateFlags) error
	UnlockKey(ctx context.Context) (string, error)
	Ingress(ctx context.Context) (skepapi.Renumbering, error)
	RenumberIngress(ctx context.Context, r skepapi.RenumberRequest) (skepapi.Renumbering, error)
}

// Proposals checks changes of several objects.
type Proposals interface {
	MissingVolumes(p skepapi.Proposal) []string
	// Check validates the objects of a proposal and writes nothing.
	Check(ctx context.Context, p skepapi.Proposal) error
}

// swarmHandlers serves the swarm and this node's membership in it.
type swarmHandlers struct {
	member    Member
	control   func() (Cluster, error)
	proposals func() (Proposals, error)
}

func (h *swarmHandlers) routes() []route {
	return []route{
		{"GET /swarm", reads, quick, 0, h.inspect},
		{"GET /swarm/unlockkey", reads, quick, 0, h.unlockKey},
		{"POST /swarm/init", writes, slow, spec, h.init},
		{"POST /swarm/join", writes, slow, spec, h.join},
		{"POST /swarm/leave", writes, slow, 0, h.leave},
		{"POST /swarm/update", writes, slow, spec, h.update},
		{"POST /swarm/unlock", writes, slow, tiny, h.unlock},
		{"POST /swarm/backup", reads, streaming, 0, h.backup},
		{"POST /swarm/restore", writes, streaming, 0, h.restore},
		{"POST /skep/recovery", writes, slow, spec, h.recover},
		{"POST /swarm/check", reads, slow, huge, h.check},
		{"GET /skep/ingress", reads, quick, 0, callHandler(h.control, Cluster.Ingress)},
		{"POST /skep/ingress/renumber", writes, slow, tiny, h.renumberIngress},
	}
}

func (h *swarmHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	sw, err := c.Get(r.Context())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, sw)
}

func (h *swarmHandlers) unlockKey(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	key, err := c.UnlockKey(r.Context())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, swarm.UnlockKeyResponse{UnlockKey: key})
}

// checkListen returns an error if a node that is not in a swarm would create or join one without an
// address to listen on. For a node in a swarm, Member returns a more useful error.
func (h *swarmHandlers) checkListen(r *http.Request, addr string) error {
	if addr != "" || h.member.Info(r.Context()).LocalNodeState != swarm.LocalNodeStateInactive {
		return nil
	}
	return errs.Invalidf(`invalid ListenAddr "": invalid empty address`)
}

func (h *swarmHandlers) init(w http.ResponseWriter, r *http.Request) error {
	var req swarm.InitRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if err := h.checkListen(r, req.ListenAddr); err != nil {
		return err
	}
	id, err := h.member.Init(r.Context(), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, id)
}

func (h *swarmHandlers) join(w http.ResponseWriter, r *http.Request) error {
	var req swarm.JoinRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if err := h.checkListen(r, req.ListenAddr); err != nil {
		return err
	}
	return h.member.Join(r.Context(), req)
}

func (h *swarmHandlers) leave(w http.ResponseWriter, r *http.Request) error {
	return h.member.Leave(r.Context(), boolParam(r.URL.Query(), "force"))
}

func (h *swarmHandlers) update(w http.ResponseWriter, r *http.Request) error {
	var spec swarm.Spec
	if err := readJSON(r, &spec); err != nil {
		return err
	}
	version, err := versionParam(r, "swarm")
	if err != nil {
		return err
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	q := r.URL.Query()
	return c.Update(r.Context(), version, spec, UpdateFlags{
		RotateWorkerToken:  boolParam(q, "rotateWorkerToken"),
		RotateManagerToken: boolParam(q, "rotateManagerToken"),
		RotateUnlockKey:    boolParam(q, "rotateManagerUnlockKey"),
	})
}

func (h *swarmHandlers) unlock(w http.ResponseWriter, r *http.Request) error {
	var req swarm.UnlockRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return h.member.Unlock(r.Context(), req.UnlockKey)
}

func (h *swarmHandlers) backup(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Content-Type", "application/octet-stream")
	return endArchive(h.member.Backup(r.Context(), w))
}

// restore creates a swarm from the backup in the body. Its addresses are in the query.
func (h *swarmHandlers) restore(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	req := swarm.InitRequest{ListenAddr: q.Get("listen"), AdvertiseAddr: q.Get("advertise"), DataPathAddr: q.Get("datapath")}
	if err := h.checkListen(r, req.ListenAddr); err != nil {
		return err
	}
	id, err := h.member.Restore(r.Context(), r.Body, req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, id)
}

// recover creates a swarm from a backup target.
func (h *swarmHandlers) recover(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.RecoveryRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if err := h.checkListen(r, req.ListenAddr); err != nil {
		return err
	}
	plan, err := h.member.Recover(r.Context(), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, plan)
}

// check validates networks, secrets, configs and services and creates none of them.
func (h *swarmHandlers) check(w http.ResponseWriter, r *http.Request) error {
	var p skepapi.Proposal
	if err := readJSON(r, &p); err != nil {
		return err
	}
	c, err := h.proposals()
	if err != nil {
		return err
	}
	if err := c.Check(r.Context(), p); err != nil {
		return err
	}
	// The client may mount these volumes, or the proposal would have been refused.
	return writeJSON(w, r, http.StatusOK, access.Public{Value: skepapi.ProposalResult{MissingVolumes: c.MissingVolumes(p)}})
}

func (h *swarmHandlers) renumberIngress(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.RenumberRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	result, err := c.RenumberIngress(r.Context(), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, result)
}
