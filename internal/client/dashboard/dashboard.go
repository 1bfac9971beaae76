// Package dashboard is the web page for a whole swarm. A Handler serves it below Path. It uses the
// Engine API only, so that the same page comes from a laptop (`skep dashboard`) and from a manager.
// It stores nothing.
package dashboard

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Path is where the page is served. All its links begin with it.
const Path = "/ui/"

// Session is what an authenticated request may use.
type Session struct {
	// User is shown on the page. It is empty if there is only one user.
	User string
	// API sends the session's requests to a manager. Lists are cached for each client, so sessions
	// with the same rights should share one.
	API client.APIClient
}

// Config has the parts that a Handler needs.
type Config struct {
	// Authenticate returns the session of a request. For a request without one it returns an
	// error whose kind is errdefs.ErrUnauthenticated.
	Authenticate func(r *http.Request) (Session, error)
	// Sessions adds pages to sign in and out. If it is nil, requests without a session get an error page.
	Sessions Sessions
	// Compose reads the Compose files that users deploy.
	Compose stack.Reader
	// Registries has the credentials that are sent with the images of stacks. It may be nil.
	Registries *configfile.ConfigFile
	Log        *slog.Logger
}

// Handler serves the page. New creates it.
type Handler struct {
	Config
	mux    *router
	origin *http.CrossOriginProtection

	templates templateSet

	streams, terminals *limiter

	mu      sync.Mutex
	sources map[client.APIClient]*source
}

// New returns a handler for Path and everything below it.
func New(cfg Config) *Handler {
	h := &Handler{
		Config: cfg, mux: &router{}, origin: http.NewCrossOriginProtection(), sources: map[client.APIClient]*source{},
		streams: newLimiter(maxStreams), terminals: newLimiter(maxTerminals),
	}
	h.routes()
	if h.Sessions != nil {
		h.signInRoutes()
	}
	return h
}

// Limits of what browsers may have open at once.
const (
	maxStreams   = 200
	maxTerminals = 50
	maxForm      = 2 << 20 // bytes; a Compose file may have 1 MiB
)

func (h *Handler) routes() {
	for pattern, p := range map[string]page{
		"services": showServices, "services/{id}": showService, "services/{id}/logs": showServiceLogs, "services/{id}/settings": showSettings,
		"stacks": showApplications, "stacks/{name}": h.stackTab("overview", readOverview), "stacks/{name}/releases": h.stackTab("releases", readReleases),
		"stacks/{name}/logs": h.stackTab("logs", nil), "stacks/{name}/values": h.stackTab("variables", readVariables),
		"stacks/{name}/backups": h.stackTab("backups", readStackBackups), "stacks/{name}/settings": h.stackTab("settings", readStackSettings),
		"stacks/{name}/file": h.stackTab("file", readFile), "stacks/{name}/runs/{run}/logs": showRun,
		"stacks/{name}/requests":  h.stackTab("requests", readRequests),
		"stacks/{name}/hostnames": h.stackTab("hostnames", readSiteNames), "services/{id}/keep": showKeep,

		"deploy": showDeploy, "nodes": showNodes, "nodes/{id}": showNode,
		"tasks": showTasks, "tasks/{id}": taskTab(""), "tasks/{id}/logs": taskTab("logs"), "tasks/{id}/terminal": taskTab("terminal"),
		"containers/{id}": containerTab("logs"), "containers/{id}/logs": containerTab("logs"), "containers/{id}/terminal": containerTab("terminal"),
		"volumes": showVolumes, "events": showEvents, "search": find,
		"hostnames": showHostNames, "https": showHTTPS, "backups": showBackups, "access": showAccess, "audit": showAudit, "alerts": showAlerts,
		"follow": formPage("stacks", "administer", newStackForm()), "stacks/{name}/follow": showSource,
		"alerts/receivers/add": formPage("alerts", "administer", receiverForm),
		"backups/targets/add":  formPage("backups", "administer", targetForm),
		"access/add":           formPage("access", "administer", clientForm),
		"access/role":          showClientRole,
		"access/password":      showClientPassword,
		"secrets/add":          formPage("secrets", "change", payloadForm("secret")),
		"configs/add":          formPage("configs", "change", payloadForm("config")),
	} {
		h.mux.HandleFunc("GET "+Path+pattern, h.page(p))
	}
	for section, l := range lists {
		h.mux.HandleFunc("GET "+Path+section, h.page(listPage(section, l.table, l.read)))
	}
	for pattern, c := range map[string]func(context.Context, *visit) (*change, error){
		"services/{id}/scale": scaleService, "services/{id}/update": h.updateService, "services/{id}/restart": restartService,
		"services/{id}/rollback": rollbackService, "services/{id}/remove": removeService,
		"nodes/{id}/availability": setAvailability, "nodes/{id}/role": setRole, "nodes/{id}/labels": setLabels, "nodes/{id}/remove": removeNode,
		"nodes/{id}/recover": recoverNode, "volumes/recover": recoverVolume,
		"services/{id}/run": runJob, "services/{id}/pause": pauseJob(true), "services/{id}/resume": pauseJob(false),
		"services/{id}/backup": backUpService, "backups/run": backUpSwarm, "backups/{id}/restore": restoreBackup,
		"alerts/mute": muteAlerts, "alerts/receivers/{name}/test": testReceiver, "alerts/receivers/{name}/remove": removeReceiver,
		"nodes-join": showJoin, "hostnames/retry": retryCertificate, "https": enableHTTPS, "https/domain": setDomain,
		"alerts/receivers/add": addReceiver, "backups/targets/add": addTarget, "backups/targets/{name}/remove": removeTarget,
		"access/add": addClient, "access/remove": removeClient, "volumes/remove": removeVolume, "containers/{id}/{verb}": changeContainer,
		"secrets/add": addPayload("secret"), "secrets/{name}/remove": removePayload("secret"),
		"configs/add": addPayload("config"), "configs/{name}/remove": removePayload("config"),
		"deploy": h.deployStack, "stacks/{name}/deploy": h.deployStack, "stacks/{name}/remove": h.removeStack,
		"stacks/{name}/purge":         h.purgeStack,
		"stacks/{name}/rollback":      h.rollbackStack(cluster.OrderOptions{}),
		"stacks/{name}/rollback-data": h.rollbackStack(cluster.OrderOptions{Data: true}),
		"stacks/{name}/rollback-jobs": h.rollbackStack(cluster.OrderOptions{RunJobs: true}),
		"draft":                       draftStack, "stacks/{name}/setup": setUpStack, "stacks/{name}/discard": discardDraft, "stacks/{name}/port": allowPort,
		"follow": followStack, "stacks/{name}/follow": followStack, "stacks/{name}/unfollow": unfollowStack,
		"stacks/{name}/poll": pollStack, "stacks/{name}/redeploy": redeployStack, "stacks/{name}/values": setValues,
		"stacks/{name}/accept": acceptRisks, "stacks/{name}/cancel": cancelRevision, "stacks/{name}/pause": pauseStack, "stacks/{name}/resume": resumeStack,

		"access/role":                    setClientRole,
		"access/password":                setClientPassword,
		"services/{id}/keep":             h.keepDatabases,
		"stacks/{name}/promote":          h.promoteStack,
		"stacks/{name}/copy":             h.copyStack,
		"stacks/{name}/values/apply":     applyValues,
		"stacks/{name}/hostnames/add":    addSiteNames,
		"stacks/{name}/hostnames/remove": removeSiteName,
		"stacks/{name}/hostnames/main":   setMainName,
		"stacks/{name}/maintenance":      beginMaintenance,
		"stacks/{name}/maintenance/end":  endMaintenance,
	} {
		h.mux.HandleFunc("POST "+Path+pattern, h.change(c))
	}
	for pattern, serve := range map[string]func(http.ResponseWriter, *http.Request, *visit){
		"logs": h.logs, "logs/download": h.downloadLogs, "usage": h.usage, "figures": serveFigures,
		"tasks/{task}/shell": h.terminal, "containers/{container}/shell": h.terminal,
	} {
		h.mux.HandleFunc("GET "+Path+pattern, h.signedIn(serve))
	}
	h.mux.Handle("GET "+Path+"{$}", http.RedirectHandler(Path+"stacks", http.StatusFound))
	h.mux.HandleFunc("GET "+Path+"static/{version}/{file}", serveStatic)
	h.mux.HandleFunc(Path, h.signedIn(func(w http.ResponseWriter, _ *http.Request, v *visit) {
		h.fail(w, v, errs.NotFoundf("there is no such page"))
	}))
}

// policy is the Content-Security-Policy. It allows only what comes from this handler, and no inline script or style.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	head := w.Header()
	head.Set("Content-Security-Policy", policy)
	head.Set("X-Content-Type-Options", "nosniff")
	head.Set("Referrer-Policy", "no-referrer")
	head.Set("Cross-Origin-Opener-Policy", "same-origin")
	head.Set("Cross-Origin-Resource-Policy", "same-origin")
	head.Set("Cache-Control", "no-store")
	h.mux.ServeHTTP(w, r)
}

// signedIn calls serve for requests that have a session.
func (h *Handler) signedIn(serve func(http.ResponseWriter, *http.Request, *visit)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		session, err := h.Authenticate(r)
		if errdefs.IsUnavailable(err) && wantsStream(r) {
			newStream(w) // a browser connects again after an empty stream, but not after an error
			return
		}
		if errdefs.IsUnauthorized(err) && h.Sessions != nil {
			h.askToSignIn(w, r)
			return
		}
		if err != nil {
			h.fail(w, &visit{Request: r}, err)
			return
		}
		serve(w, r, &visit{Request: r, Session: session, source: h.source(session.API), token: tokenOf(w, r)})
	}
}

// source returns the cached lists of a client.
func (h *Handler) source(api client.APIClient) *source {
	h.mu.Lock()
	defer h.mu.Unlock()
	for known, s := range h.sources {
		if known != api && s.idle() {
			delete(h.sources, known)
		}
	}
	s := h.sources[api]
	if s == nil {
		s = newSource(api)
		h.sources[api] = s
	}
	return s
}

// status returns the status code for an error.
func status(err error) int {
	switch {
	case errdefs.IsNotFound(err):
		return http.StatusNotFound
	case errdefs.IsInvalidArgument(err):
		return http.StatusBadRequest
	case errdefs.IsUnauthorized(err):
		return http.StatusUnauthorized
	case errdefs.IsPermissionDenied(err):
		return http.StatusForbidden
	case errdefs.IsConflict(err), errdefs.IsFailedPrecondition(err):
		return http.StatusConflict
	case errdefs.IsUnavailable(err), client.IsErrConnectionFailed(err):
		return http.StatusServiceUnavailable
	case errdefs.IsResourceExhausted(err):
		return http.StatusTooManyRequests
	case errdefs.IsNotImplemented(err):
		return http.StatusNotImplemented
	}
	return http.StatusInternalServerError
}

// apiTime is the time that the daemon has for an answer that is no stream.
const apiTime = 30 * time.Second
