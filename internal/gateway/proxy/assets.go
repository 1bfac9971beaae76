package proxy

import (
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// During an update, a browser may get a page from one version of a site and ask another for the page's script, whose
// name changes with each build.

// lingerTime is how long the last task of a version still serves the static files of its pages.
const lingerTime = 2 * time.Second

// assetTypes are the extensions of the static files that pages refer to.
var assetTypes = strings.Fields(".js .mjs .css .map .wasm .json .woff .woff2 .ttf .otf .svg .png .jpg .jpeg .gif .webp .avif .ico")

// lingers reports whether a backend that leaves is the last of its version, while others take its place.
func lingers(b *backend, staying []feed.Backend) bool {
	return len(staying) > 0 && !slices.ContainsFunc(staying, func(task feed.Backend) bool { return task.Version == b.task.Version })
}

// otherVersion returns an acquired backend of another version than b if b has not found the static file that a request
// asks for. Otherwise it returns nil.
func otherVersion(x *exchange, b *backend, status int) *backend {
	if status != http.StatusNotFound || x.triedOtherVersion || x.check {
		return nil
	}

	reads := x.Method == http.MethodGet || x.Method == http.MethodHead
	hasBody := x.body != nil || x.payload != nil
	if !reads || hasBody || !slices.Contains(assetTypes, path.Ext(x.Path)) {
		return nil
	}

	m := x.pool.members.Load()
	for _, other := range slices.Concat(m.backends, m.lingering) {
		if other.task.Version != b.task.Version && other.preferred() && other.acquire() {
			x.triedOtherVersion = true
			return other
		}
	}

	return nil
}
