package httpapi

import (
	"bytes"
	"io"
	"net/http"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/authz"
)

func (s *Server) hasPlugins() bool { return s.Plugins != nil && len(s.Plugins.Names()) > 0 }

// withPlugins returns a handler that asks the authorization plugins before the request and before its answer.
func (s *Server) withPlugins(serve handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if !s.hasPlugins() {
			return serve(w, r)
		}
		x := exchangeFor(r)
		e := exchangeOf(r)
		if authz.SendsRequestBody(r.URL.Path, r.Header) && r.ContentLength != 0 {
			raw, err := e.readBody(r, max(e.maxJSON, spec)) // spec is a size, for routes with a smaller limit or none
			if err != nil {
				return err
			}
			x.RequestBody, r.Body, r.ContentLength = raw, io.NopCloser(bytes.NewReader(raw)), int64(len(raw))
		}
		if err := s.Plugins.Request(r.Context(), x); err != nil {
			return err
		}
		if e.class == streaming { // the client reads a stream as it is written, so plugins cannot refuse it
			err := serve(w, r)
			if r.Context().Err() == nil {
				s.tellPlugins(r, x, http.StatusOK, err)
			}
			return err
		}
		held := &heldAnswer{to: w, code: http.StatusOK}
		if err := serve(held, r); err != nil {
			s.tellPlugins(r, x, 0, err) // the status comes from err
			return err
		}
		var body []byte
		if authz.SendsResponseBody(r.URL.Path, w.Header()) {
			body = held.body.Bytes()
		}
		if err := s.Plugins.Response(r.Context(), x, held.code, w.Header(), body); err != nil {
			return err
		}
		w.WriteHeader(held.code)
		_, err := w.Write(held.body.Bytes())
		return err
	}
}

// exchangeFor returns a request as plugins see it, without its body.
func exchangeFor(r *http.Request) *authz.Exchange {
	if id := access.Of(r.Context()); id != nil {
		return authz.New(r, id.Name, "skep")
	}
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		return authz.New(r, r.TLS.PeerCertificates[0].Subject.CommonName, "TLS")
	}

	return authz.New(r, "", "")
}

// tellPlugins reports an answer that plugins cannot refuse any more. If err is set, its status replaces code.
func (s *Server) tellPlugins(r *http.Request, x *authz.Exchange, code int, err error) {
	if err != nil {
		code = status(err)
	}
	if err := s.Plugins.Response(r.Context(), x, code, nil, nil); err != nil {
		s.Log.Warn("an authorization plugin refuses an answer that was sent already", "method", r.Method, "path", r.URL.Path, "err", err)
	}
}

// heldAnswer keeps an answer until it is allowed.
type heldAnswer struct {
	to   http.ResponseWriter
	code int
	body bytes.Buffer
}

func (h *heldAnswer) Header() http.Header         { return h.to.Header() }
func (h *heldAnswer) WriteHeader(code int)        { h.code = code }
func (h *heldAnswer) Write(p []byte) (int, error) { return h.body.Write(p) }
