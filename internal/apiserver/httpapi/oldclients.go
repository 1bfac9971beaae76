package httpapi

import (
	"net/http"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

// oldClients are the versions that the releases before version.Oldest put into Docker's User-Agent. The first two are
// commits. They are matched exactly, because other programs also link docker/cli and give it their own version.
var oldClients = []string{"0adf334", "cd4ab64", "1.0.0", "1.1.0", "1.2.0", "1.3.0"}

// oldClientAPIVersion marks the requests that an old client sends to skep's own routes, which have Go's User-Agent. The
// client learns this version from its ping, and puts it into every path.
const oldClientAPIVersion = "1.55"

// refuseOldClient returns an error if a request comes from a skep that is too old. Such a client can still ping the
// daemon and ask for its version.
func (s *Server) refuseOldClient(answer http.Header, r *http.Request) error {
	if fromManager(r) || !isOldClient(r) {
		return nil
	}

	if _, path := splitVersion(r.URL.Path); path == "/_ping" || path == "/version" {
		answer.Set("Api-Version", oldClientAPIVersion)
		return nil
	}

	return errs.Invalidf("this skep command is too old for the daemon, which runs skep %s: upgrade skep on this computer", s.Host.Version)
}

func isOldClient(r *http.Request) bool {
	for _, version := range oldClients {
		if strings.HasPrefix(r.UserAgent(), "Docker-Client/"+version+" (") {
			return true
		}
	}

	apiVersion, _ := splitVersion(r.URL.Path)
	fromRawAPI := r.Host == "skep" && r.UserAgent() == "Go-http-client/1.1"
	return fromRawAPI && apiVersion == oldClientAPIVersion
}
