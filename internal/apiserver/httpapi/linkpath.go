package httpapi

import (
	"net/http"
	"net/url"
	"strings"
)

// joinLink escapes the slash in the name of a container, so that the name is one element of the path. A
// client may write a slash before the name, or use the name of a link, PARENT/ALIAS.
func joinLink(r *http.Request) {
	const prefix = "/containers/"
	rest, ok := strings.CutPrefix(r.URL.Path, prefix)
	if !ok {
		return
	}
	parts := strings.Split(strings.TrimLeft(rest, "/"), "/")
	name, action := parts[0], strings.Join(parts[1:], "/")
	switch {
	case r.Method == http.MethodDelete && len(parts) == 2: // PARENT/ALIAS
		name, action = name+"/"+parts[1], ""
	case r.Method != http.MethodDelete && len(parts) == 3 && action != "attach/ws": // PARENT/ALIAS/ACTION
		name, action = name+"/"+parts[1], parts[2]
	case !strings.HasPrefix(rest, "/"): // an ordinary name
		return
	}
	if action != "" {
		action = "/" + action
	}
	r.URL.Path, r.URL.RawPath = prefix+name+action, prefix+url.PathEscape(name)+action
}
