package httpapi

import (
	"maps"
	"net/http"
	"slices"

	"github.com/moby/moby/api/types"
)

// Only these headers pass between clients and nodes. A node must not get the credentials of a client, nor set cookies for
// the dashboard, which has the same origin as the API.
var (
	requestHeaders = []string{
		"Accept", "Connection", "Content-Type", "Origin", "Upgrade", "User-Agent",
		"Sec-Websocket-Key", "Sec-Websocket-Protocol", "Sec-Websocket-Version",
		"X-Docker-Expose-Session-Grpc-Method", "X-Docker-Expose-Session-Name", "X-Docker-Expose-Session-Sharedkey",
		"X-Docker-Expose-Session-Uuid",
	}
	answerHeaders = []string{
		"Connection", "Content-Length", "Content-Type", "Upgrade", "X-Docker-Container-Path-Stat",
		"Sec-Websocket-Accept", "Sec-Websocket-Protocol", "Sec-Websocket-Version",
	}
	// answerTypes are the content types that a node may answer with. A browser executes none of them.
	answerTypes = []string{types.MediaTypeJSON, types.MediaTypeMultiplexedStream, types.MediaTypeRawStream, "application/x-tar"}
)

// selectHeaders returns a copy of all that has only the headers with these names.
func selectHeaders(all http.Header, names []string) http.Header {
	h := all.Clone()
	maps.DeleteFunc(h, func(name string, _ []string) bool { return !slices.Contains(names, name) })
	return h
}

// headersForNode returns the headers of a request that is forwarded.
func headersForNode(r *http.Request, h http.Header) http.Header {
	h = selectHeaders(h, requestHeaders)
	if rights := rightsOf(r).NodeRights(); rights != "" {
		h.Set(rightsHeader, rights)
	}
	return h
}

// filterNodeHeaders removes the headers of a node's answer that must not reach the client.
func filterNodeHeaders(resp *http.Response) {
	h := selectHeaders(resp.Header, answerHeaders)
	if len(h["Content-Type"]) != 1 || !slices.Contains(answerTypes, h.Get("Content-Type")) {
		h.Set("Content-Type", "application/octet-stream")
	}
	h.Set("X-Content-Type-Options", "nosniff")
	resp.Header, resp.Trailer = h, nil
}

// finalAnswer drops the interim answers of a node, whose headers are not filtered.
type finalAnswer struct{ http.ResponseWriter }

func (w finalAnswer) WriteHeader(code int) {
	if code >= http.StatusOK {
		w.ResponseWriter.WriteHeader(code)
	}
}

// Unwrap gives http.ResponseController access to flushing.
func (w finalAnswer) Unwrap() http.ResponseWriter { return w.ResponseWriter }
