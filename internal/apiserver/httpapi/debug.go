package httpapi

import (
	"expvar"
	"net/http"
	"net/http/pprof"
)

// debugHandlers serves the profiles and counters of the Go runtime, as dockerd does. They exist only
// with --debug.
type debugHandlers struct{ host *Host }

func (h *debugHandlers) routes() []route {
	return []route{
		{"GET /debug/vars", reads, quick, 0, h.ifEnabled(expvar.Handler().ServeHTTP)},
		{"GET /debug/pprof/", reads, streaming, 0, h.ifEnabled(pprof.Index)}, // and each profile by its name
		{"GET /debug/pprof/cmdline", reads, quick, 0, h.ifEnabled(pprof.Cmdline)},
		{"GET /debug/pprof/profile", reads, streaming, 0, h.ifEnabled(pprof.Profile)},
		{"GET /debug/pprof/symbol", reads, quick, 0, h.ifEnabled(pprof.Symbol)},
		{"GET /debug/pprof/trace", reads, streaming, 0, h.ifEnabled(pprof.Trace)},
	}
}

// ifEnabled returns a handler that answers 404 unless the daemon runs with --debug.
func (h *debugHandlers) ifEnabled(serve http.HandlerFunc) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if !h.host.current().Debug {
			return errNoPage
		}
		serve(w, r)
		return nil
	}
}
