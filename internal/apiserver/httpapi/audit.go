package httpapi

import (
	"cmp"
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/sockets"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// maxAuditText limits each text of an entry in the audit log, in bytes.
const maxAuditText = 300

// audit adds a request to the audit log if it could change something, or if it was refused. Streams are recorded
// when they begin, and others when they have ended.
func (s *Server) audit(r *http.Request, code int, err error) {
	e := exchangeOf(r)
	refused := code == http.StatusForbidden || code == http.StatusUnauthorized
	changes := e.effect == writes && !strings.HasSuffix(e.pattern, "/resize") // terminal sizes are not recorded
	// A forwarded request is recorded by the manager that forwards it. e.recorded is set if a stream was recorded when it
	// began.
	if s.Audit == nil || fromManager(r) || e.recorded || !changes && !refused {
		return
	}
	e.recorded = true
	s.Audit(auditRecord(r, e.object, code, err))
}

// auditRecord returns the audit record of a request. object names what it concerns, and err may be nil.
func auditRecord(r *http.Request, object string, code int, err error) skepapi.Audited {
	a := skepapi.Audited{Time: time.Now().UTC(), From: access.PeerOf(r.Context()).From,
		Method: sanitize.Shorten(r.Method, maxAuditText), Path: sanitize.Shorten(r.URL.Path, maxAuditText),
		Object: sanitize.Shorten(object, maxAuditText), Status: code}
	if id := access.Of(r.Context()); id != nil {
		a.Client = id.Name
	}
	if err != nil {
		a.Error = sanitize.Shorten(err.Error(), maxAuditText)
	}
	return a
}

// nameOf describes the object in the decoded body v of a request for the audit log, or returns "".
func nameOf(r *http.Request, v any) string {
	switch v := v.(type) {
	case *createRequest:
		return r.URL.Query().Get("name")
	case *swarm.ServiceSpec:
		return v.Name
	case *swarm.SecretSpec:
		return v.Name
	case *swarm.ConfigSpec:
		return v.Name
	case *volume.CreateRequest:
		return v.Name
	case *network.CreateRequest:
		return v.Name
	case *skepapi.TargetRequest:
		return v.Name
	case *cluster.ReceiverSpec:
		return v.Name
	case *skepapi.MuteRequest:
		if v.For == 0 {
			return cmp.Or(v.Target, "the whole swarm") + " no longer"
		}
		return cmp.Or(v.Target, "the whole swarm") + " for " + v.For.String()
	case *skepapi.RebootRequest:
		nodes := cmp.Or(strings.Join(v.Nodes, ", "), "all nodes")
		if v.DryRun {
			return nodes + " (dry run)"
		}
		return nodes
	case *cluster.Grant:
		return v.Name + " " + skepapi.RightsFlags(v.ClientRights)
	case *sockets.Socket:
		return v.Path + " " + skepapi.RightsFlags(v.ClientRights)
	}
	return ""
}

// nameToRemove returns, for the audit log, the name of the object that a request removes by its id, since the id cannot
// be looked up afterwards. It returns "" if the name is unknown or already in the path.
func (s *Server) nameToRemove(r *http.Request, pattern string) string {
	if r.Method != http.MethodDelete || s.Audit == nil {
		return ""
	}
	ctx, ref, name := r.Context(), r.PathValue("id"), ""
	c, noManager := s.guard.Swarm()
	switch on := access.RightOf(pattern).On; { // the handler reports errors
	case on == access.OnNetwork:
		n, _ := s.Networks.Find(ctx, ref, r.URL.Query().Get("scope"))
		name = n.Name
	case noManager != nil: // only managers know the objects below
	case on == access.OnService:
		x, _ := c.Services.Get(ctx, ref, false)
		name = x.Spec.Name
	case on == access.OnSecret:
		x, _ := c.Secrets.Get(ctx, ref)
		name = x.Spec.Name
	case on == access.OnConfig:
		x, _ := c.Configs.Get(ctx, ref)
		name = x.Spec.Name
	}
	if strings.HasSuffix(r.URL.Path, "/"+name) {
		return ""
	}
	return name
}
