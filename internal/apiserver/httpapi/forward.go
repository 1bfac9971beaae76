package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// On managers the routes of containers also serve the containers of tasks on other nodes. The node answers
// a forwarded request as if its own client had sent it.

// TaskNodes finds the containers of tasks and connects to their nodes.
type TaskNodes interface {
	// Find returns the container that ref means; see control.Tasks.Container. NodeID is empty if it is on
	// this host. The error is errdefs.ErrNotFound if there is none, or if this node is not a manager.
	Find(ctx context.Context, ref string) (skepapi.TaskContainer, error)
	// Connect connects to the ManagerListener of a node.
	Connect(ctx context.Context, nodeID string) (net.Conn, error)
}

// forwarder forwards requests to the nodes of tasks.
type forwarder struct {
	nodes     TaskNodes
	engine    Engine
	transport *http.Transport
	execs     *execNodes
	log       *slog.Logger
}

// onAllNodes makes the routes of containers serve tasks on other nodes too.
func (s *Server) onAllNodes(routes []route) []route {
	if s.TaskNodes == nil {
		return routes
	}
	f := s.newForwarder()
	for i, rt := range routes {
		if strings.Contains(rt.pattern, "{id}") {
			routes[i].serve = f.handler(rt)
		}
	}
	return routes
}

// onBuildNodes makes the routes of BuildKit's clients serve the node that a request names.
func (s *Server) onBuildNodes(routes []route) []route {
	if s.TaskNodes == nil {
		return routes
	}
	f := s.newForwarder()
	for i, rt := range routes {
		if !isBuildKit(rt) {
			continue
		}
		routes[i].serve = func(w http.ResponseWriter, r *http.Request) error {
			node := r.Header.Get(skepapi.BuildNodeHeader)
			if node == "" {
				return rt.serve(w, r)
			}
			_, path, _ := strings.Cut(rt.pattern, " ")
			return f.hijack(w, r, destination{node: node}, &url.URL{Scheme: "http", Host: "skep", Path: path})
		}
	}
	return routes
}

func isBuildKit(rt route) bool { return rt.pattern == "POST /grpc" || rt.pattern == "POST /session" }

func (s *Server) newForwarder() *forwarder {
	return &forwarder{nodes: s.TaskNodes, engine: s.Engine, execs: &s.execs, log: s.Log, transport: &http.Transport{
		DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: maxHead,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			node, _, _ := net.SplitHostPort(addr)
			return s.TaskNodes.Connect(ctx, node)
		},
	}}
}

// handler returns the handler of a route. Requests about containers and execs of this host go to rt.serve.
func (f *forwarder) handler(rt route) handler {
	_, path, _ := strings.Cut(rt.pattern, " ")
	isExec, hijacks := strings.HasPrefix(path, "/exec/"), hijacksConn(path)
	return func(w http.ResponseWriter, r *http.Request) error {
		if rights := rightsOf(r); rights.Limited() {
			// The node may be too old to check the client's rights. Requests whose body or answer only the serving
			// host checks are therefore not forwarded: those of a role that hides data, the body of an update, and the
			// options of top.
			if rights.HidesData() || strings.HasSuffix(path, "/update") || strings.HasSuffix(path, "/top") {
				if !isExec && path != "/containers/{id}/json" { // docker inspect needs the 404 to look for a task
					if err := rights.RefuseElsewhere(r.Context(), r.PathValue("id")); err != nil {
						return err
					}
				}
				return rt.serve(w, r)
			}
		}
		id := r.PathValue("id")
		to, err := f.find(r.Context(), id, isExec)
		switch {
		// This host answers if find knows no such container, or no such exec on another node. It also answers an inspect
		// by the id of a task, which is neither a name with a dot nor a prefix of the container's id: the 404 of this
		// host then makes docker inspect show the task instead of its container.
		case errdefs.IsNotFound(err),
			err == nil && path == "/containers/{id}/json" && !strings.Contains(id, ".") && !strings.HasPrefix(to.id, id):
			return rt.serve(w, r)
		case err != nil:
			return err
		case to.node == "":
			r.SetPathValue("id", to.id)
			return rt.serve(w, r)
		}
		if path == "/containers/{id}/exec" {
			if err := permitExec(r, rt.maxJSON); err != nil {
				return err
			}
		}
		version, _ := r.Context().Value(versionKey{}).(string)
		target := &url.URL{
			Scheme: "http", Host: to.node, RawQuery: r.URL.RawQuery,
			Path: "/v" + version + strings.Replace(path, "{id}", to.id, 1),
		}
		if hijacks {
			return f.hijack(w, r, to, target)
		}
		return f.forward(w, r, to, target)
	}
}

// permitExec checks the body of a request that creates an exec, and replaces the body by the checked value, encoded
// again. The node thus gets no field that this version does not know, and the audit log gets the command.
func permitExec(r *http.Request, maxBytes int64) error {
	raw, err := exchangeOf(r).readBody(r, maxBytes)
	if err != nil {
		return err
	}
	var req container.ExecCreateRequest
	if err := json.Unmarshal(raw, &req); err != nil {
		return errs.Invalidf("invalid JSON: %v", err)
	}
	if err := permit(r, &req); err != nil {
		return err
	}
	if raw, err = json.Marshal(req); err != nil {
		return err
	}
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(raw)), int64(len(raw))
	return nil
}

// hijacksConn reports whether a route takes the connection over from HTTP.
func hijacksConn(path string) bool {
	switch path {
	case "/containers/{id}/attach", "/containers/{id}/attach/ws", "/exec/{id}/start", "/skep/containers/{id}/connect":
		return true
	}
	return false
}

// destination is a container or an exec. node is empty if it is on this host.
type destination struct{ id, node string }

// find returns where a container is or, if exec is set, where an exec is. The error is errdefs.ErrNotFound for a
// container that does not exist, and for an exec that was not created on another node through this manager.
func (f *forwarder) find(ctx context.Context, ref string, exec bool) (destination, error) {
	if exec {
		node := f.execs.node(ref)
		if node == "" {
			return destination{}, errdefs.ErrNotFound
		}
		return destination{ref, node}, nil
	}
	if _, err := f.engine.TaskOf(ref); !errdefs.IsNotFound(err) { // only to learn whether this host has the container
		return destination{ref, ""}, nil
	}
	c, err := f.nodes.Find(ctx, ref)
	return destination{c.ID, c.NodeID}, err
}

// forward sends a request to a node and copies the answer.
func (f *forwarder) forward(w http.ResponseWriter, r *http.Request, to destination, target *url.URL) error {
	// After a lost stream, the next inspect of the exec fails, so that the client does not report success; see execNode.
	if r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/exec/") && f.execs.takeLost(to.id) {
		return errs.Unavailablef("the connection to the command was lost: it may still be running on node %s", to.node)
	}
	var proxyErr error
	proxy := httputil.ReverseProxy{
		Transport: f.transport, FlushInterval: -1, // flush after each write
		ErrorLog: slog.NewLogLogger(f.log.Handler(), slog.LevelDebug),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL, p.Out.Host, p.Out.Header, p.Out.Trailer = target, "skep", headersForNode(r, p.Out.Header), nil
		},
		ModifyResponse: func(resp *http.Response) error {
			filterNodeHeaders(resp)
			if strings.HasSuffix(target.Path, "/exec") && resp.StatusCode == http.StatusCreated {
				return f.noteExec(r, resp, to.node)
			}
			return nil
		},
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) { proxyErr = err },
	}
	proxy.ServeHTTP(finalAnswer{w}, r)
	return nodeError(to.node, proxyErr)
}

// nodeError returns the error for a request that got no answer from a node.
func nodeError(node string, err error) error {
	if err == nil || errdefs.IsUnavailable(err) || errdefs.IsNotImplemented(err) {
		return err
	}
	return errs.Unavailablef("the connection to node %s was lost before it answered: %v", node, err)
}

// noteExec remembers the node of an exec that was created.
func (f *forwarder) noteExec(r *http.Request, resp *http.Response, node string) error {
	raw, err := io.ReadAll(io.LimitReader(resp.Body, tiny))
	if err != nil {
		return err
	}
	var created container.ExecCreateResponse
	if err := json.Unmarshal(raw, &created); err != nil {
		return fmt.Errorf("the answer of node %s: %w", node, err)
	}
	if other := f.execs.node(created.ID); other != "" && other != node {
		return fmt.Errorf("node %s has answered with the id of another exec", node)
	}
	f.execs.add(created.ID, node)
	rightsOf(r).CreatedExec(created.ID)
	resp.Body = io.NopCloser(bytes.NewReader(raw))
	return nil
}

// hijack sends a request to a node and connects the client to it if the node accepts. Other answers are
// copied.
func (f *forwarder) hijack(w http.ResponseWriter, r *http.Request, to destination, target *url.URL) error {
	body, err := hijackBody(r)
	if err != nil {
		return err
	}
	node, err := f.nodes.Connect(r.Context(), to.node)
	if err != nil {
		return err
	}
	defer node.Close()
	stop := context.AfterFunc(r.Context(), func() { node.Close() })
	defer stop()
	out, err := http.NewRequest(r.Method, target.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	out.Header = headersForNode(r, r.Header)
	if err := out.Write(node); err != nil {
		return nodeError(to.node, err)
	}
	head := &io.LimitedReader{R: node, N: maxHead}
	in := bufio.NewReader(head)
	resp, err := http.ReadResponse(in, out)
	if err != nil {
		return nodeError(to.node, err)
	}
	head.N = math.MaxInt64 // the limit was only for the headers
	defer resp.Body.Close()
	filterNodeHeaders(resp)
	// A node that takes the connection over answers 101, or 200 with neither a length nor chunks; see accept.
	if resp.StatusCode != http.StatusSwitchingProtocols && (resp.StatusCode != http.StatusOK || resp.ContentLength >= 0 || len(resp.TransferEncoding) > 0) {
		for name, values := range resp.Header {
			w.Header()[name] = values
		}
		w.WriteHeader(resp.StatusCode)
		_, err := io.Copy(w, resp.Body)
		return err
	}
	return f.connect(w, r, to, resp, node, in)
}

// connect passes on the answer of a node that has taken the connection over, and then the data of both sides.
func (f *forwarder) connect(w http.ResponseWriter, r *http.Request, to destination, resp *http.Response, node net.Conn, nodeOut io.Reader) error {
	client, clientIn, err := hijack(w)
	if err != nil {
		return err
	}
	defer client.Close()
	var head bytes.Buffer
	fmt.Fprintf(&head, "HTTP/1.1 %s\r\n", resp.Status)
	resp.Header.Write(&head)
	head.WriteString("\r\n")
	if _, err := client.Write(head.Bytes()); err != nil {
		return nil // the client has gone
	}
	linger := lingerTime
	if strings.HasSuffix(resp.Request.URL.Path, "/connect") {
		linger = 0 // no limit: the program at the port may go on reading long after it has closed its output
	}
	// Report incomplete output only to a client that is still connected. setLost does nothing for a container's id.
	if err := splice(r.Context(), client, clientIn, node, nodeOut, linger); err != nil && r.Context().Err() == nil && !hungUp(client) {
		f.execs.setLost(to.id)
		writeStreamError(client, resp.Header.Get("Content-Type"), apiBefore(r, "1.42"), err)
	}
	return nil
}

// hijackBody reads the body of a request before its connection is taken over.
func hijackBody(r *http.Request) ([]byte, error) {
	e := exchangeOf(r)
	if e.maxJSON == 0 { // the route takes no JSON
		return nil, e.discardBody(r)
	}
	if r.ContentLength == 0 || r.Body == http.NoBody {
		return nil, nil
	}
	return e.readJSON(r)
}

// writeStreamError writes an error to a client whose output is incomplete, if the format of the stream allows that.
// before142 means that the API version of the client is older than 1.42.
func writeStreamError(client net.Conn, contentType string, before142 bool, err error) {
	switch {
	case contentType == types.MediaTypeMultiplexedStream:
		frame(client, byte(stdcopy.Systemerr), []byte(err.Error()))
	case contentType == types.MediaTypeRawStream && !before142: // a terminal; before 1.42 framed streams had this type too
		io.WriteString(client, "\r\n"+err.Error()+"\r\n")
	}
}

// maxExecs is the number of execs whose nodes a manager remembers.
const maxExecs = 8192

// execNodes has the nodes of the execs that were created through this manager, because later requests
// contain only the id of the exec. It forgets the oldest ones.
type execNodes struct {
	mu    sync.Mutex // guards the fields below
	byID  map[string]execNode
	order []string
}

// execNode is the node of an exec. lost means that the client was disconnected from its output, and does
// not know that: the docker command then asks for the exit code, which is 0 while the exec runs.
type execNode struct {
	node string
	lost bool
}

func (e *execNodes) add(id, node string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.byID == nil {
		e.byID = map[string]execNode{}
	}
	if len(e.order) == maxExecs {
		delete(e.byID, e.order[0])
		e.order = e.order[1:]
	}
	e.byID[id] = execNode{node: node}
	e.order = append(e.order, id)
}

func (e *execNodes) node(id string) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.byID[id].node
}

func (e *execNodes) setLost(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if x, ok := e.byID[id]; ok {
		e.byID[id] = execNode{x.node, true}
	}
}

// takeLost reports whether the exec was lost, and resets that.
func (e *execNodes) takeLost(id string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	x := e.byID[id]
	if x.lost {
		e.byID[id] = execNode{node: x.node}
	}
	return x.lost
}
