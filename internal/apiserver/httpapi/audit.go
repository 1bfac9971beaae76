package httpapi

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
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

// audit adds a request to the audit log if it could change something, read secrets, or was refused. Streams are recorded
// when they begin, and others when they have ended.
func (s *Server) audit(r *http.Request, code int, err error) {
	e := exchangeOf(r)
	// A forwarded request is recorded by the manager that forwards it. e.recorded is set if a stream was recorded when it
	// began.
	if s.Audit == nil || fromManager(r) || e.recorded {
		return
	}

	refused := code == http.StatusForbidden || code == http.StatusUnauthorized
	changes := e.effect == writes && !strings.HasSuffix(e.pattern, "/resize") // terminal sizes are not recorded
	secrets := secretsIn(r, e.pattern)
	if !changes && !refused && secrets == "" {
		return
	}

	object := cmp.Or(e.object, secrets)
	if e.pattern == "POST /containers/{id}/exec" && object != "" {
		object = s.describeContainer(r) + ": " + object
	}

	e.recorded = true
	s.Audit(auditRecord(r, object, code, err))
}

// secretsIn names the secrets that the answer to a request has, or returns "".
func secretsIn(r *http.Request, pattern string) string {
	switch pattern {
	case "GET /skep/stacks/{name}/values":
		return describeValues(r.URL.Query())
	case "GET /swarm/unlockkey":
		return "unlock key"
	case "POST /swarm/backup":
		return "state of the swarm"
	case "GET /skep/backups/{id}/dump":
		return "content of a database"
	case "GET /containers/{id}/export":
		return "all files"
	case "GET /containers/{id}/archive":
		if r.Method == http.MethodGet { // HEAD has no content
			return "files in " + r.URL.Query().Get("path")
		}
	case "GET /swarm":
		// Many commands read it. Clients of the daemon's own socket are left out, since they can read its disk.
		if id := access.Of(r.Context()); id != nil && id.Unrestricted() {
			return "join tokens"
		}
	}

	return ""
}

func describeValues(query url.Values) string {
	text := "variables"
	if query.Get("reveal") == "1" {
		text = "variables and secrets"
	}
	if query.Get("previews") == "1" {
		text += " of previews"
	}

	return text
}

// describeContainer names the service of the container in a request's path, or else the container. Its id says nothing
// once it is removed.
func (s *Server) describeContainer(r *http.Request) string {
	ref := r.PathValue("id")
	if c, err := s.guard.Container(r.Context(), ref); err == nil {
		if c.Config != nil && c.Config.Labels[cluster.LabelServiceName] != "" {
			return "service " + c.Config.Labels[cluster.LabelServiceName]
		}
		return "container " + strings.TrimPrefix(c.Name, "/")
	}

	task, errTask := s.guard.TaskContainer(r.Context(), ref)
	control, errControl := s.guard.Swarm()
	if errTask == nil && errControl == nil {
		if service, err := control.Services.Get(r.Context(), task.ServiceID, false); err == nil {
			return "service " + service.Spec.Name
		}
	}

	return "container " + ref
}

// commandOf returns the command of an exec. Its variables are left out, since they are the usual place for passwords.
func commandOf(req *container.ExecCreateRequest) string {
	words := slices.Clone(req.Cmd[:min(len(req.Cmd), maxAuditText)])
	for i, word := range words {
		if word == "" || strings.ContainsAny(word, " \t\n\"") {
			words[i] = strconv.Quote(sanitize.Shorten(word, maxAuditText))
		}
	}

	return strings.Join(words, " ")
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
	case *container.ExecCreateRequest:
		return commandOf(v)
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
