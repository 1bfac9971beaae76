// Package httpapi serves the Docker Engine API, versions 1.24 to the newest. It parses requests, calls
// the engine, the stores and the swarm, and converts their answers to the API version of the client.
// Its only state is which node has an exec that was forwarded there. Package access decides what a client may do.
//
// The handlers of each kind of object are a type of their own, with the table of their routes and the
// interface that they need, in one file: containers.go, images.go and so on. Server.routes puts the
// tables together, and wrap applies to each route what is common to all.
package httpapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client/pkg/versions"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/authz"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	imagestore "github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/skepapi"
)

// The Engine API versions served.
const (
	MinAPIVersion = "1.24"
	MaxAPIVersion = "1.57"
)

// Server serves the Engine API. All fields must be set, unless their comment allows nil.
type Server struct {
	Host     Host
	Events   *eventbus.Bus
	Engine   Engine
	Images   ImageStore
	Builds   Builder
	Volumes  Volumes
	Networks Networks
	Member   Member
	// Control returns the state of the swarm, or an error if this node is not a manager.
	Control func() (Control, error)
	// Gateway returns the calls about the gateway, or an error if this node is not a manager.
	Gateway func() (Gateway, error)
	// Data returns the calls about the volumes of all nodes and their backups, or an error if this node is not a manager.
	Data func() (Data, error)
	// Alerts returns the calls about alerts, or an error if this node is not a manager.
	Alerts func() (Alerts, error)
	// Reboots does the same for reboots.
	Reboots func() (Reboots, error)
	// Stacks and GitDeploys do the same for stacks.
	Stacks     func() (Stacks, error)
	GitDeploys func() (GitDeploys, error)
	// ManagedPlugins are those of this host, and SwarmPlugins those of all nodes.
	ManagedPlugins ManagedPlugins
	SwarmPlugins   SwarmPlugins
	Borrowed       BorrowedVolumes
	// SwarmImages finds the images that were built or loaded on managers. It may be nil.
	SwarmImages SwarmImages
	// Grants returns the clients of the swarm and its audit log, or an error if this node is not a manager.
	Grants  func() (Grants, error)
	Logs    TaskLogs
	Doctor  Doctor
	Usage   Usage
	Disks   Disks
	Sockets Sockets
	// Pooled reports whether a subnet lies in the host's address pools and overlaps none of its routes.
	Pooled func(netip.Prefix) (bool, error)
	// ServiceLabels returns the labels of the service of a task on this host, or nil. Workers have no other source for them.
	ServiceLabels func(task string) map[string]string
	// GatewayPorts returns the ports of the gateway, if this node should have one.
	GatewayPorts func() []swarm.PortConfig
	// Seals returns the seals that this node knows.
	Seals func() cluster.Seals
	// Previews returns the previews that this node knows.
	Previews func() cluster.Previews
	// TaskFiles are the directories with files that the swarm gives to tasks.
	TaskFiles []string
	// Authenticate returns the client of a request from the network. If it is nil, there are none.
	Authenticate func(*http.Request) (*access.Identity, error)
	// Page serves the paths below /ui/ on the network. It authenticates its clients itself. If it is nil, they
	// answer 404.
	Page http.Handler
	// Plugins are the authorization plugins of the daemon. It may be nil.
	Plugins *authz.Plugins
	// Audit records a request that changed something or was refused. It may be nil.
	Audit func(skepapi.Audited)
	Log   *slog.Logger
	// TaskNodes reaches the containers of tasks on other nodes, and Managers has the connections of
	// managers that reach those of this node. Both may be nil.
	TaskNodes TaskNodes
	Managers  *ManagerListener

	execs execNodes // of commands in the containers of other nodes
	guard *access.Guard
}

// Engine runs containers. *engine.Engine implements it.
type Engine interface {
	Containers
	ContainerStreams
	ContainerFiles
	ContainerPorts
	Execs
	Endpoints
	// TaskOf returns the id of the swarm's task that a container belongs to, or "".
	TaskOf(ref string) (string, error)
}

// ImageStore stores images and calls registries. *image.Store implements it.
type ImageStore interface {
	Images
	Registries
	Usage(ctx context.Context) (*image.DiskUsage, error)
}

// Builder builds images. *build.Builder implements it.
type Builder interface {
	Builds
	DiskUsage(ctx context.Context) (build.DiskUsage, error)
}

// Filters are the filters of a list, by key and value.
type Filters = filters.Filters

// Handler returns the API as one HTTP handler.
func (s *Server) Handler() http.Handler { return s.handler(newLimiter()) }

func (s *Server) handler(l *limiter) http.Handler {
	s.guard = s.newGuard()
	all, forManagers := s.router(s.routes(), l), s.router(s.taskRoutes(), l)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fromManager(r) {
			forManagers.ServeHTTP(w, r)
		} else {
			all.ServeHTTP(w, r)
		}
	})
}

// router returns the handler of a table of routes. Before it selects a route, it checks the size and the origin of a
// request, authenticates clients on the network, and removes the version from the path.
func (s *Server) router(routes []route, l *limiter) http.Handler {
	mux := http.NewServeMux()
	ends := map[string]suffixMux{}
	for _, rt := range routes {
		// The name of an image may contain slashes, so the last element of the path selects the route.
		name, end, _ := strings.Cut(rt.pattern, "...}")
		if end == "" {
			mux.Handle(rt.pattern, s.wrap(&rt, l))
			continue
		}
		if ends[name] == nil {
			ends[name] = suffixMux{}
			mux.Handle(name+"...}", ends[name])
		}
		ends[name][end] = s.wrap(&rt, l)
	}
	commonHeaders, origins := s.headers(), http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		maps.Copy(w.Header(), commonHeaders)
		http.NewResponseController(w).SetWriteDeadline(time.Time{}) // clears the deadline of the connection's previous request
		if isPreface(r) {                                           // HTTP/2 without an upgrade is for BuildKit's API
			r.Method, r.RequestURI, r.URL.Path = http.MethodPost, "/grpc", "/grpc"
		}
		err := checkHead(r)
		if err == nil {
			err = checkOrigin(origins, r)
		}
		if access.PeerOf(r.Context()).Gateway {
			r.TLS = &tls.ConnectionState{} // the gateway has ended TLS, so cookies must be Secure
			err = cmp.Or(err, checkGatewayPath(r))
		}
		if access.PeerOf(r.Context()).Remote {
			authenticated, authErr := s.authenticate(r)
			if authErr != nil {
				limitAnonymous(w, r)
			}
			switch {
			case err != nil: // refused above
			case s.Page != nil && strings.HasPrefix(r.URL.Path, "/ui/"): // the dashboard authenticates its clients itself
				s.Page.ServeHTTP(w, r)
				return
			default:
				if r, err = authenticated, authErr; err != nil && s.Audit != nil {
					s.Audit(auditRecord(r, "", status(err), err))
				}
			}
		}
		if err == nil {
			err = s.refuseOldClient(w.Header(), r)
		}
		if err == nil {
			r, err = withVersion(r)
		}
		if err != nil {
			writeError(w, r, err)
			return
		}
		joinLink(r)
		if r.URL.Path == "/networks/" { // older SDKs use this path for the list
			r.URL.Path = "/networks"
		}
		if _, pattern := mux.Handler(r); pattern == "" {
			writeError(w, r, errNoPage)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// limitAnonymous limits the time that a client on the network without credentials can hold a request. The server
// also reads the body of a refused request before it answers.
func limitAnonymous(w http.ResponseWriter, r *http.Request) {
	ctl := http.NewResponseController(w)
	if r.ContentLength != 0 {
		ctl.SetReadDeadline(time.Now().Add(10 * time.Second))
	}
	ctl.SetWriteDeadline(time.Now().Add(2 * time.Minute)) // a sign-in may wait for an OpenID provider
}

var errNoPage = errs.NotFoundf("page not found")

// suffixMux selects a handler by the last element of the path. The rest is the path value "name".
type suffixMux map[string]http.Handler

func (b suffixMux) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.PathValue("name")
	i := strings.LastIndexByte(path, '/')
	if i <= 0 || b[path[i:]] == nil {
		writeError(w, r, errNoPage)
		return
	}
	r.SetPathValue("name", path[:i])
	b[path[i:]].ServeHTTP(w, r)
}

// The phases of a shutdown, both counted from its start: requests may finish within finishTime, then streams are
// cancelled, and after cutTime the remaining connections are closed.
const (
	finishTime = 300 * time.Millisecond
	cutTime    = 2 * time.Second
)

// Serve answers on all listeners until ctx ends. It returns nil after an orderly shutdown.
func (s *Server) Serve(ctx context.Context, all ...net.Listener) error {
	requests, endRequests := context.WithCancel(context.WithoutCancel(ctx))
	defer endRequests()
	l := newLimiter()
	srv := &http.Server{
		Handler:           s.handler(l),
		BaseContext:       func(l net.Listener) context.Context { return s.markManagers(requests, l) },
		ConnContext:       access.WithPeer,
		ConnState:         l.watch(ctx),
		MaxHeaderBytes:    maxHead + 16<<10,
		ReadHeaderTimeout: headTime,
		ErrorLog:          slog.NewLogLogger(s.Log.Handler(), slog.LevelWarn),
	}
	if s.Managers != nil {
		all = append(all, s.Managers)
	}
	var serving errgroup.Group
	running, stop := context.WithCancel(ctx)
	defer stop()
	for _, listener := range all {
		serving.Go(func() error {
			defer stop()
			if err := srv.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
				return err
			}
			return nil
		})
	}
	<-running.Done()
	cancelStreams := time.AfterFunc(finishTime, endRequests)
	defer cancelStreams.Stop()
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), cutTime)
	defer cancel()
	if err := srv.Shutdown(grace); err != nil {
		srv.Close()
	}
	return serving.Wait()
}

// headers returns the headers of every answer.
func (s *Server) headers() http.Header {
	return http.Header{
		"Server":              {fmt.Sprintf("skep/%s (%s)", s.Host.Version, runtime.GOOS)},
		"Api-Version":         {MaxAPIVersion},
		"Docker-Experimental": {fmt.Sprint(s.Host.Experimental)},
		"Ostype":              {runtime.GOOS},
	}
}

// wrap returns the http.Handler of a route. It applies the limits, turns errors and panics into
// answers, and logs internal errors.
func (s *Server) wrap(rt *route, l *limiter) http.Handler {
	var slots, sizeSlots chan struct{} // lists with sizes read the disk, and must not delay others
	if rt.class == listing {
		slots, sizeSlots = make(chan struct{}, listsAtOnce), make(chan struct{}, listsAtOnce)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e := &exchange{route: rt, limiter: l, ctl: http.NewResponseController(w)}
		r = r.WithContext(context.WithValue(r.Context(), exchangeKey{}, e))
		requestSlots := slots
		if rt.class == listing && boolParam(r.URL.Query(), "size") {
			requestSlots = sizeSlots
		}
		tw := &trackingWriter{ResponseWriter: w, r: r, exchange: e, code: http.StatusOK}
		e.begun = func() { s.audit(r, http.StatusSwitchingProtocols, nil) }
		err := e.admit(r.Context(), requestSlots)
		if err == nil {
			defer e.end()
			err = s.callWithRecover(func(w http.ResponseWriter, r *http.Request) error {
				id, err := clientOf(r)
				if err != nil {
					return err
				}
				e.rights = s.guard.Begin(id, rt.pattern)
				if !access.ImagesOf(e.rights).SeesAll() {
					r = r.WithContext(imagestore.WithoutPrefixes(r.Context()))
				}
				if err := e.rights.Authorize(r); err != nil {
					return err
				}
				e.object = s.nameToRemove(r, rt.pattern)
				return s.withPlugins(rt.serve)(w, r)
			}, tw, r)
		}
		if err == nil {
			s.audit(r, tw.code, nil)
			return
		}
		s.audit(r, status(err), err)
		if _, archive := errors.AsType[archiveError](err); archive && tw.wrote {
			s.Log.Error("archive is incomplete", "method", r.Method, "path", r.URL.Path, "err", err)
			panic(http.ErrAbortHandler) // closes the connection
		}
		if status(err) == http.StatusInternalServerError && r.Context().Err() == nil {
			s.Log.Error("request failed", "method", r.Method, "path", r.URL.Path, "err", err)
		}
		if tw.wrote {
			return // too late for an error answer; a stream contains its own errors
		}
		writeError(w, r, err)
	})
}

// callWithRecover calls h and returns a panic as an error, so that it ends only this request.
func (s *Server) callWithRecover(h handler, w http.ResponseWriter, r *http.Request) (err error) {
	defer func() {
		if p := recover(); p != nil {
			if p == http.ErrAbortHandler {
				s.audit(r, http.StatusOK, errors.New("the answer was cut off"))
				panic(p)
			}
			s.Log.Error("request panicked", "method", r.Method, "path", r.URL.Path, "err", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("%s %s failed because of a bug in the daemon, see its log: %v", r.Method, elideMiddle(r.URL.Path), p)
		}
	}()
	return h(w, r)
}

// trackingWriter records whether the answer has begun, and limits how long the client may take to read
// it.
type trackingWriter struct {
	http.ResponseWriter
	r        *http.Request
	exchange *exchange
	wrote    bool
	code     int
}

func (t *trackingWriter) WriteHeader(code int) {
	t.wrote, t.code = true, code
	t.ResponseWriter.WriteHeader(code)
}

func (t *trackingWriter) Write(p []byte) (int, error) {
	t.wrote = true
	return t.exchange.write(t.r, t.ResponseWriter, p)
}

// Unwrap gives http.ResponseController access to flushing and hijacking.
func (t *trackingWriter) Unwrap() http.ResponseWriter { return t.ResponseWriter }

type versionKey struct{}

// splitVersion splits a path such as /v1.41/info into the version and the rest. v is "" if the path has no
// version.
func splitVersion(path string) (v, rest string) {
	v, found := strings.CutPrefix(path, "/v")
	end := strings.IndexByte(v, '/')
	if !found || end < 0 {
		return "", path
	}
	v, rest = v[:end], v[end:]
	major, minor, dotted := strings.Cut(v, ".")
	if !digits(major) || dotted && !digits(minor) {
		return "", path
	}
	return v, rest
}

func digits(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// withVersion removes the version from the path and stores it in the context.
func withVersion(r *http.Request) (*http.Request, error) {
	v, path := splitVersion(r.URL.Path)
	v = cmp.Or(v, MaxAPIVersion)
	if versions.LessThan(v, MinAPIVersion) {
		return r, errs.Invalidf("client version %s is too old. Minimum supported API version is %s, please upgrade your client to a newer version", v, MinAPIVersion)
	}
	if versions.GreaterThan(v, MaxAPIVersion) && fromManager(r) { // the forwarding manager runs a newer skep
		v = MaxAPIVersion
	}
	if versions.GreaterThan(v, MaxAPIVersion) {
		return r, errs.Invalidf("client version %s is too new. Maximum supported API version is %s", v, MaxAPIVersion)
	}
	r = r.WithContext(context.WithValue(r.Context(), versionKey{}, v))
	u := *r.URL
	if path != u.Path {
		u.Path = path
		if raw, rest := splitVersion(u.RawPath); raw != "" {
			u.RawPath = rest
		} else {
			u.RawPath = ""
		}
	}
	r.URL = &u
	return r, nil
}

// apiBefore reports whether the API version of the client is older than v.
func apiBefore(r *http.Request, v string) bool {
	got, _ := r.Context().Value(versionKey{}).(string)
	return got != "" && versions.LessThan(got, v)
}

// memberInfo returns the section Swarm of /info.
func (s *Server) memberInfo(ctx context.Context) swarm.Info { return s.Member.Info(ctx) }
