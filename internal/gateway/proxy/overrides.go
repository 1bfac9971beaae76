package proxy

import (
	"net/http"
	"strings"
)

// overrides are the headers that servers take from a proxy in place of a part of the request's URL. With one of them, a
// request could be routed as one path and served as another, which has other guards.
var overrides = newNameSet(
	// These are the variables of CGI. Gunicorn reads the first two, and other adapters merge headers into them.
	"Script-Name", "Path-Info", "Path-Translated", "Script-Filename", "Script-Url", "Script-Uri", "Request-Uri",
	"Document-Uri", "Raw-Uri", "Query-String", "Orig-Path-Info", "Orig-Script-Name", "Redirect-Url", "Unencoded-Url",
	// WSGI middlewares for reverse proxies read these.
	"X-Script-Name", "X-Path-Info", "X-Request-Uri",
	// IIS sets these, and PHP frameworks, ASP.NET and authentication servers read them.
	"X-Original-Url", "X-Original-Uri", "X-Original-Path", "X-Original-Prefix", "X-Original-Host", "X-Rewrite-Url",
	"Iis-Wasurlrewritten",
	// Envoy and the gateway's own middlewares name the path before a rewrite in these.
	"X-Envoy-Original-Path", "X-Replaced-Path",
	// Next.js passes paths between its own parts in these.
	"X-Invoke-Path", "X-Invoke-Query", "X-Matched-Path", "X-Middleware-Rewrite", "X-Middleware-Subrequest",
	// These name a virtual host, and the first also its root.
	"X-Vhm-Root", "X-Vhm-Host", "X-Http-Host-Override",
)

// maxOverride is more than the length of any of the overrides.
const maxOverride = 32

// nameSet is a set of header names that ignores case and the kind of punctuation, as CGI and its successors do.
type nameSet map[string]bool

func newNameSet(names ...string) nameSet {
	set := nameSet{}
	for _, name := range names {
		set[strings.ToLower(name)] = true
	}

	return set
}

// has reports whether a name is in the set. It does not allocate, since it runs for each header of each request.
func (set nameSet) has(name string) bool {
	var folded [maxOverride]byte
	if len(name) > len(folded) {
		return false
	}

	for i, c := range []byte(name) {
		switch {
		case 'A' <= c && c <= 'Z':
			folded[i] = c + 'a' - 'A'
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
			folded[i] = c
		default:
			folded[i] = '-'
		}
	}

	return set[string(folded[:len(name)])]
}

// removeOverrides removes the overrides from the header or trailer of a request. That includes those from a trusted
// proxy, which passes on what its clients send.
func removeOverrides(h http.Header) {
	for name := range h {
		if overrides.has(name) {
			delete(h, name)
		}
	}
}
