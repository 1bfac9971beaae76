package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/openid"
	"github.com/skep-dev/skep/internal/apiserver/access/sockets"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Grants contains the clients of the API on the network, and the audit log of the swarm. *grants.API implements it.
type Grants interface {
	Grants(ctx context.Context) ([]grants.Listed, error)
	CreateGrant(ctx context.Context, g cluster.Grant) (skepapi.Credentials, error)
	RotateGrant(ctx context.Context, name string) (skepapi.Credentials, error)
	UpdateGrant(ctx context.Context, name string, c skepapi.RightsChange) (cluster.ClientRights, error)
	RemoveGrant(ctx context.Context, name string) error
	SetPassword(ctx context.Context, name, password string) error
	RemoveSecondFactor(ctx context.Context, name string) error
	SetOIDC(ctx context.Context, o *cluster.OIDC) error
	UpdateOIDC(ctx context.Context, o cluster.OIDC) error
	Remote(ctx context.Context) (grants.Remote, error)
	SetRemote(ctx context.Context, r grants.RemoteChange) error
	AuditLog(ctx context.Context, since time.Time) ([]skepapi.Audited, error)
	WatchAudit() (changed <-chan struct{}, stop func())
}

// Sockets are the sockets of this host whose clients have limited rights. *sockets.Sockets implements it.
type Sockets interface {
	List() []sockets.Socket
	Create(s sockets.Socket) error
	Update(path string, c skepapi.RightsChange) (cluster.ClientRights, error)
	Remove(path string) error
	Confine() error
}

// accessHandlers serves `skep access`.
type accessHandlers struct {
	grants  func() (Grants, error)
	sockets Sockets
	events  *eventbus.Bus
}

func (h *accessHandlers) routes() []route {
	return []route{
		{"GET /skep/access", reads, quick, 0, h.list},
		{"POST /skep/access/create", writes, slow, spec, h.create},
		{"POST /skep/access/update", writes, slow, spec, h.update},
		{"POST /skep/access/{id}/rotate", writes, slow, 0, h.rotate},
		{"POST /skep/access/{id}/password", writes, slow, spec, h.setPassword},
		{"POST /skep/access/{id}/remove-second-factor", writes, slow, 0, h.removeSecondFactor},
		{"DELETE /skep/access/{id}", writes, slow, 0, h.remove},
		{"POST /skep/access/remote", writes, slow, spec, h.setRemote},
		{"POST /skep/access/oidc", writes, slow, spec, h.setOIDC},
		{"POST /skep/access/oidc/update", writes, slow, spec, h.updateOIDC},
		{"POST /skep/access/sockets/create", writes, slow, spec, h.createSocket},
		{"DELETE /skep/access/sockets/{name...}", writes, slow, 0, h.removeSocket},
		{"GET /skep/access/self", reads, quick, 0, h.self},
		{"GET /skep/access/log", reads, streaming, 0, h.log},
	}
}

// accessList is the answer to GET /skep/access. Remote and Grants are only on managers.
type accessList struct {
	Remote  *grants.Remote   `json:",omitempty"`
	Grants  []grants.Listed  `json:",omitempty"`
	Sockets []sockets.Socket // of this host
	// KnowsHostNames is always set. Daemons without it ignore the host names of new grants and sockets.
	KnowsHostNames bool
}

func (h *accessHandlers) list(w http.ResponseWriter, r *http.Request) error {
	l := accessList{Sockets: orEmpty(h.sockets.List()), KnowsHostNames: true}
	if c, unavailable := h.grants(); unavailable == nil {
		remote, err := c.Remote(r.Context())
		if err != nil {
			return err
		}
		l.Remote = &remote
		if l.Grants, err = c.Grants(r.Context()); err != nil {
			return err
		}
	}
	return writeJSON(w, r, http.StatusOK, l)
}

// self answers with the rights of the client, so that it can leave out what it may not use.
func (h *accessHandlers) self(w http.ResponseWriter, r *http.Request) error {
	rights := cmp.Or(rightsOf(r).Rights(), &cluster.ClientRights{Role: cluster.RoleAdmin})
	return writeJSON(w, r, http.StatusOK, access.Public{Value: rights})
}

func (h *accessHandlers) create(w http.ResponseWriter, r *http.Request) error {
	var g cluster.Grant
	if err := readJSON(r, &g); err != nil {
		return err
	}
	c, err := h.grants()
	if err != nil {
		return err
	}
	grant, err := c.CreateGrant(r.Context(), g)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusCreated, grant)
}

// accessUpdate is the body of POST /skep/access/update.
type accessUpdate struct {
	Name string // of a grant, or the path of a socket
	skepapi.RightsChange
}

func (h *accessHandlers) update(w http.ResponseWriter, r *http.Request) error {
	var u accessUpdate
	if err := readJSON(r, &u); err != nil {
		return err
	}
	exchangeOf(r).object = u.Name + " " + u.String() // for the audit log
	var rights cluster.ClientRights
	// A name with a leading slash is a socket of this host, which needs no manager. Then err is dropped.
	c, err := h.grants()
	if strings.HasPrefix(u.Name, "/") {
		rights, err = h.sockets.Update(u.Name, u.RightsChange)
	} else if err == nil {
		rights, err = c.UpdateGrant(r.Context(), u.Name, u.RightsChange)
	}
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, rights)
}

func (h *accessHandlers) rotate(w http.ResponseWriter, r *http.Request) error {
	c, err := h.grants()
	if err != nil {
		return err
	}
	grant, err := c.RotateGrant(r.Context(), r.PathValue("id"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, grant)
}

func (h *accessHandlers) remove(w http.ResponseWriter, r *http.Request) error {
	c, err := h.grants()
	if err != nil {
		return err
	}
	return noContent(w, c.RemoveGrant(r.Context(), r.PathValue("id")))
}

func (h *accessHandlers) setRemote(_ http.ResponseWriter, r *http.Request) error {
	var change grants.RemoteChange
	if err := readJSON(r, &change); err != nil {
		return err
	}
	c, err := h.grants()
	if err != nil {
		return err
	}
	return c.SetRemote(r.Context(), change)
}

func (h *accessHandlers) setPassword(w http.ResponseWriter, r *http.Request) error {
	var req struct{ Password *string }
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if req.Password == nil {
		return errs.Invalidf("Password is missing; an empty one removes the password")
	}
	c, err := h.grants()
	if err != nil {
		return err
	}
	return noContent(w, c.SetPassword(r.Context(), r.PathValue("id"), *req.Password))
}

// removeSecondFactor is for users who have lost their second factor. No session, token or certificate is enough for it.
func (h *accessHandlers) removeSecondFactor(w http.ResponseWriter, r *http.Request) error {
	if access.Of(r.Context()) != nil {
		return errs.Deniedf("a second factor is removed only through the daemon's own socket: run the command on a manager, or through ssh")
	}

	c, err := h.grants()
	if err != nil {
		return err
	}

	return noContent(w, c.RemoveSecondFactor(r.Context(), r.PathValue("id")))
}

// setOIDC stores a provider if it answers, so that wrong settings fail now and not when a user signs in.
func (h *accessHandlers) setOIDC(w http.ResponseWriter, r *http.Request) error {
	var req struct {
		Provider *cluster.OIDC
		Remove   bool
	}
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if req.Remove == (req.Provider != nil) {
		return errs.Invalidf("set either Provider or Remove")
	}
	c, err := h.grants()
	if err != nil {
		return err
	}
	if req.Provider != nil {
		if _, err := openid.Discover(r.Context(), req.Provider); err != nil {
			return err
		}
	}
	return noContent(w, c.SetOIDC(r.Context(), req.Provider))
}

func (h *accessHandlers) updateOIDC(w http.ResponseWriter, r *http.Request) error {
	var req struct{ Provider cluster.OIDC }
	if err := readJSON(r, &req); err != nil {
		return err
	}
	c, err := h.grants()
	if err != nil {
		return err
	}
	if _, err := openid.Discover(r.Context(), &req.Provider); err != nil {
		return err
	}
	return noContent(w, c.UpdateOIDC(r.Context(), req.Provider))
}

func (h *accessHandlers) createSocket(w http.ResponseWriter, r *http.Request) error {
	var s sockets.Socket
	if err := readJSON(r, &s); err != nil {
		return err
	}
	return noContent(w, h.sockets.Create(s))
}

func (h *accessHandlers) removeSocket(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.sockets.Remove("/"+r.PathValue("name")))
}

// log sends the audit log as lines of JSON: on a manager that of all managers, and otherwise what this host has
// recorded since the daemon started.
func (h *accessHandlers) log(w http.ResponseWriter, r *http.Request) error {
	since, err := timeParam(r.URL.Query(), "since")
	if err != nil {
		return err
	}
	follow := boolParam(r.URL.Query(), "follow")
	c, unavailable := h.grants()
	if unavailable != nil {
		return h.localLog(w, r, since, follow)
	}
	changed, stop := c.WatchAudit()
	defer stop()
	var out flushWriter
	sent := map[skepapi.Audited]bool{} // the records of the last pass that the next one reads again
	for {
		all, err := c.AuditLog(r.Context(), since)
		if err != nil {
			if out.w == nil {
				return err
			}
			return nil // the stream ends, and the client can start another one
		}
		if out.w == nil {
			out = beginStream(w, "application/x-ndjson")
		}
		for _, a := range all {
			if sent[a] {
				continue
			}
			if err := out.line(a); err != nil {
				return err
			}
		}
		clear(sent)
		if len(all) > 0 { // the next pass overlaps this one, since managers write records up to some seconds late
			if overlapStart := all[len(all)-1].Time.Add(-maxRecordDelay); overlapStart.After(since) {
				since = overlapStart
			}
		}
		for _, a := range all {
			if !a.Time.Before(since) {
				sent[a] = true
			}
		}
		if !follow {
			return nil
		}
		select {
		case <-changed:
		case <-r.Context().Done():
			return nil
		}
	}
}

// maxRecordDelay is how much later than others a manager may write a record.
const maxRecordDelay = time.Minute

// localLog sends the audit records in the event bus of this host. It serves nodes that are not managers.
func (h *accessHandlers) localLog(w http.ResponseWriter, r *http.Request, since time.Time, follow bool) error {
	until := time.Now()
	if follow {
		until = time.Time{}
	}
	if since.IsZero() {
		since = time.Unix(0, 0) // all events that the daemon keeps
	}
	out := beginStream(w, "application/x-ndjson")
	err := h.events.Listen(r.Context(), since, until, Filters{"type": {string(eventbus.Audit): true}}, func(m events.Message) error {
		if m.Type != eventbus.Audit {
			return nil
		}
		return out.line(auditedOf(m))
	})
	if r.Context().Err() != nil {
		return nil
	}
	return err
}

// auditedOf returns the record of an event.
func auditedOf(m events.Message) skepapi.Audited {
	a := m.Actor.Attributes
	var status int // parsed from the decimal digits that audit.Log has published
	for _, c := range a["status"] {
		status = status*10 + int(c-'0')
	}
	return skepapi.Audited{
		Time: time.Unix(0, m.TimeNano).UTC(), Node: a["node"], Client: a["client"], From: a["from"],
		Method: string(m.Action), Path: m.Actor.ID, Object: a["object"], Status: status, Error: a["error"],
	}
}

// authenticate returns the request with its client. On the network each request needs credentials.
func (s *Server) authenticate(r *http.Request) (*http.Request, error) {
	if s.Authenticate == nil {
		return r, errs.Unavailablef("the API is not served on the network")
	}
	id, err := s.Authenticate(r)
	if err != nil {
		return r, err
	}
	return r.WithContext(access.WithIdentity(r.Context(), id)), nil
}
