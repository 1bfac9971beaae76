package labels

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/docker/go-units"
)

// Protocols between the gateway and tasks.
const (
	SchemeHTTP  = "http"
	SchemeHTTPS = "https"
	SchemeH2C   = "h2c"
)

// Sources of certificates for host names.
const (
	TLSACME  = "acme"
	TLSLocal = "local"
	TLSOff   = "off"
)

// HostPath is a host name in lower case, and a path without a trailing slash. An empty Path means all paths.
type HostPath struct{ Host, Path string }

func (h HostPath) String() string { return h.Host + h.Path }

var dnsLabel = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?$`)

// ValidHost reports whether a name in lower case is a host name of RFC 1123.
func ValidHost(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if len(label) > 63 || !dnsLabel.MatchString(label) {
			return false
		}
	}
	return len(name) <= 253
}

// PublicHost reports whether a name is below a top-level domain that can exist in the public DNS.
func PublicHost(name string) bool {
	i := strings.LastIndexByte(name, '.')
	tld := name[i+1:]
	private := []string{"localhost", "local", "internal", "test", "example", "invalid", "arpa", "lan", "home", "corp"}
	return i >= 0 && !slices.Contains(private, tld) && strings.Trim(tld, "0123456789") != ""
}

// PublicAuthority reports whether the host of a directory belongs to a well-known public authority. Any other
// may be private, so it gets orders for all names.
func PublicAuthority(hostname string) bool {
	domains := []string{"letsencrypt.org", "zerossl.com", "pki.goog", "buypass.com", "buypass.no", "ssl.com", "actalis.com"}
	return slices.ContainsFunc(domains, func(d string) bool { return strings.HasSuffix("."+hostname, "."+d) })
}

func hostPath(s string) (HostPath, bool) {
	host, below, _ := strings.Cut(s, "/")
	h := HostPath{Host: strings.ToLower(strings.TrimSuffix(host, ".")), Path: strings.TrimSuffix("/"+below, "/")}
	return h, ValidHost(h.Host) && (h.Path == "" || h.Path == path.Clean(h.Path) && !strings.ContainsAny(h.Path, " ?#%"))
}

// Sharing says which services find the middlewares of a service. The zero value means all that are not private.
type Sharing struct {
	Shared bool
	// Group is the stack, or the label KEY=VALUE, of the limited client that wrote the routes.
	Group string
}

// Private reports whether the middlewares are found in the service's stack or group only.
func (s Sharing) Private() bool { return s.Group != "" }

// Values of the label Middlewares. The second is followed by the group.
const (
	MiddlewaresShared  = "shared"
	MiddlewaresPrivate = "private:"
)

func sharing(s string) (Sharing, error) {
	if group, private := strings.CutPrefix(s, MiddlewaresPrivate); private && group != "" {
		return Sharing{Group: group}, nil
	}
	shared, err := word(MiddlewaresShared)(s)
	return Sharing{Shared: shared}, err
}

func size(s string) (int64, error) {
	n, err := units.RAMInBytes(s)
	if err != nil || n <= 0 {
		return 0, badValue(s)
	}
	return n, nil
}
