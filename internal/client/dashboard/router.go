package dashboard

import (
	"net/http"
	"slices"
)

// router is a ServeMux that keeps its patterns.
type router struct {
	http.ServeMux
	patterns []string
}

// Handle registers the handler for a pattern.
func (r *router) Handle(pattern string, handler http.Handler) {
	r.patterns = append(r.patterns, pattern)
	r.ServeMux.Handle(pattern, handler)
}

// HandleFunc registers the function for a pattern.
func (r *router) HandleFunc(pattern string, handler http.HandlerFunc) { r.Handle(pattern, handler) }

// Patterns returns the sorted patterns of all pages and forms, as http.ServeMux has them.
func Patterns() []string {
	h := New(Config{})
	h.signInRoutes()

	return slices.Sorted(slices.Values(h.mux.patterns))
}
