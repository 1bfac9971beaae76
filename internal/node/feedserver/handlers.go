package feedserver

import (
	"encoding/json"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/tunnel"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

// Limits of requests.
const (
	maxLoad     = 1 << 20
	maxRequests = 1 << 32 // in one feed.Load
	// transferTime is how long a gateway may take to send a body or to read an update.
	transferTime = 30 * time.Second
	// maxDials bounds the handshakes with managers, which anonymous clients cause, at a port that gossip needs too.
	maxDials = 4
)

// handlers serves the routes that feed.Client calls.
type handlers struct {
	cfg    Config
	routes *routes
	dials  chan struct{} // a semaphore
}

func (h *handlers) mux() http.Handler {
	mux := http.NewServeMux()
	for pattern, serve := range map[string]func(http.ResponseWriter, *http.Request) error{
		"GET " + feed.PathUpdates:    h.updates,
		"POST " + feed.PathApplied:   h.applied,
		"POST " + feed.PathChecked:   h.checked,
		"POST " + feed.PathLoad:      h.load,
		"POST " + feed.PathKept:      h.kept,
		"POST " + feed.PathDashboard: h.dashboard,
		"GET " + feed.PathFiles:      h.storage(nodeapi.StorageList),
		"GET " + feed.PathFile:       h.storage(nodeapi.StorageGet),
		"PUT " + feed.PathFile:       h.storage(nodeapi.StoragePut),
		"DELETE " + feed.PathFile:    h.storage(nodeapi.StorageDelete),
		"POST " + feed.PathCall:      h.storage(nodeapi.StorageCall),
		"PUT " + feed.PathLock:       h.storage(nodeapi.StorageLock),
		"DELETE " + feed.PathLock:    h.storage(nodeapi.StorageUnlock),
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := serve(w, r); err != nil {
				http.Error(w, err.Error(), feed.StatusOf(err))
			}
		})
	}
	return mux
}

func (h *handlers) updates(w http.ResponseWriter, r *http.Request) error {
	watcher, err := h.routes.watch(r.URL.Query().Get("watcher"), r.URL.Query().Has("checks"))
	if err != nil {
		return err
	}
	defer h.routes.unwatch(watcher)
	stream, out := http.NewResponseController(w), json.NewEncoder(w)
	for {
		if stream.SetWriteDeadline(time.Now().Add(transferTime)) != nil || out.Encode(h.routes.next(watcher)) != nil || stream.Flush() != nil {
			return nil // the gateway connects again
		}
		select {
		case <-watcher.wake:
		case <-r.Context().Done():
			return nil
		}
	}
}

func (h *handlers) applied(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	version, err := strconv.ParseUint(q.Get("version"), 10, 64)
	if err != nil {
		return errs.Invalidf("version: %v", err)
	}

	body, err := readBody(w, r, maxLoad)
	if err != nil {
		return err
	}
	var busy []string
	if len(body) > 0 { // a gateway of 1.3 sends none, and calls when the requests have ended
		if err := json.Unmarshal(body, &busy); err != nil {
			return errs.Invalidf("busy tasks: %v", err)
		}
	}

	h.routes.applied(q.Get("watcher"), version, busy[:min(len(busy), feed.MaxBusy)])
	return nil
}

func (h *handlers) load(w http.ResponseWriter, r *http.Request) error {
	body, err := readBody(w, r, maxLoad)
	if err != nil {
		return err
	}
	var load []feed.Load
	if err := json.Unmarshal(body, &load); err != nil {
		return errs.Invalidf("load: %v", err)
	}
	for _, l := range load {
		// A service with only open requests is reported too, with no new requests, since it is still in use.
		if (l.Requests > 0 || l.Open > 0) && h.routes.counted(l.Service) {
			h.cfg.Traffic.Add(traffic.Load{Service: l.Service, Requests: min(l.Requests, maxRequests)})
		}
	}
	return nil
}

// dashboard joins the gateway's connection with one to a manager.
func (h *handlers) dashboard(w http.ResponseWriter, r *http.Request) error {
	client, err := netip.ParseAddrPort(r.URL.Query().Get("client"))
	if err != nil {
		return errs.Invalidf("client: %v", err)
	}
	select {
	case h.dials <- struct{}{}:
	case <-r.Context().Done():
		return r.Context().Err()
	}
	manager, err := h.cfg.DialDashboard(r.Context(), client)
	<-h.dials
	if err != nil {
		return err
	}
	defer manager.Close()
	if gateway, err := tunnel.Accept(w); err == nil { // otherwise the gateway has gone
		tunnel.Join(gateway, manager)
	}
	return nil
}

// storage returns the handler for an operation of feed.Storage.
func (h *handlers) storage(op nodeapi.StorageOp) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) (err error) {
		q := r.URL.Query()
		req := nodeapi.StorageRequest{Op: op, Key: q.Get("key"), Holder: q.Get("holder")}
		req.After, _ = strconv.ParseUint(q.Get("after"), 10, 64) // without one, all files are listed
		if req.Data, err = readBody(w, r, feed.MaxFile); err != nil {
			return err
		}
		if report := (feed.RequestReport{}); op == nodeapi.StorageCall && req.Key == feed.CallRequests && json.Unmarshal(req.Data, &report) == nil {
			for id, counts := range report.Services {
				if name := h.routes.name(id); name != "" {
					requests, refused, failed, seconds := counts.Summary()
					h.cfg.Requests(name, requests, refused, failed, seconds)
				}
			}
		}
		// A call is answered with its raw result, a get with one file, a list with an array, and a write with no body.
		stored, err := h.cfg.Storage(r.Context(), req)
		if err == nil && op == nodeapi.StorageCall && len(stored) == 1 {
			_, err = w.Write(stored[0].Data)
		}
		if err != nil || !op.Reads() {
			return err
		}
		files := make([]feed.File, len(stored))
		for i, f := range stored {
			files[i] = feed.File{Key: f.ID, Data: f.Data, Modified: f.UpdatedAt, Version: f.Version}
		}
		if op == nodeapi.StorageGet && len(files) == 1 {
			return json.NewEncoder(w).Encode(files[0])
		}
		return json.NewEncoder(w).Encode(files)
	}
}

func readBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	if err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(transferTime)); err != nil {
		return nil, err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil {
		return nil, errs.Invalidf("the body of the request: %v", err)
	}
	return body, nil
}
