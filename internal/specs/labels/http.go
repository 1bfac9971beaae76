package labels

import (
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/docker/go-units"
	"golang.org/x/net/idna"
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

// ValidSiteHost reports whether a site can have a name: a ValidHost, or an IPv6 address as AddrHost writes it.
func ValidSiteHost(name string) bool { return ValidHost(name) || HostAddr(name).IsValid() }

// AddrHost returns an address as the host of a URL, where IPv6 has brackets. Sites, seals and certificates use that form.
func AddrHost(a netip.Addr) string {
	if a = a.Unmap().WithZone(""); a.Is6() {
		return "[" + a.String() + "]"
	}

	return a.String()
}

// HostAddr reverses AddrHost. It returns the zero Addr for a DNS name, and for any other spelling of an address.
func HostAddr(host string) netip.Addr {
	a, err := netip.ParseAddr(strings.Trim(host, "[]"))
	if err != nil || AddrHost(a) != host {
		return netip.Addr{}
	}

	return a
}

// domain parses the gateway's domain. It must not look like an IPv4 address, and must be short enough that NAME.DOMAIN is a
// valid host name even if NAME is a DNS label of the greatest length.
func domain(s string) (string, error) {
	numeric, longestLabel := strings.Trim(s, "0123456789.") == "", strings.Repeat("x", 63)
	if numeric || !ValidHost(longestLabel+"."+s) {
		return "", badValue(s)
	}
	return s, nil
}

// PublicHost reports whether a name is below a top-level domain that can exist in the public DNS. It is false for a
// name without a dot, and for an address.
func PublicHost(name string) bool {
	i := strings.LastIndexByte(name, '.')
	tld := name[i+1:]
	private := []string{"localhost", "local", "internal", "test", "example", "invalid", "arpa", "lan", "home", "corp"}
	return i >= 0 && !slices.Contains(private, tld) && strings.Trim(tld, "0123456789") != ""
}

// PublicAuthority reports whether the host of an ACME directory belongs to a well-known public CA. Any other CA
// may be private, so it gets orders for all names.
func PublicAuthority(hostname string) bool {
	domains := []string{"letsencrypt.org", "zerossl.com", "pki.goog", "buypass.com", "buypass.no", "ssl.com", "actalis.com"}
	return slices.ContainsFunc(domains, func(d string) bool { return strings.HasSuffix("."+hostname, "."+d) })
}

// HTTPPrefix begins the labels that the gateway reads.
const HTTPPrefix = "skep.http."

// maxHostPaths limits the entries of the label HTTPHost. A service may have two paths at each name of a large stack.
const maxHostPaths = 2500

// mainHost parses a host name without a path.
func mainHost(s string) (string, error) {
	h, err := ParseHostPath(s)
	if err == nil && h.Path != "" {
		return "", badValue(s)
	}

	return h.Host, err
}

func hostPaths(s string) (all []HostPath, err error) {
	entries, err := listUpTo(maxHostPaths, func(entry string) (string, bool) { return entry, true })(s) // only splits and limits them
	for _, entry := range entries {
		h, err := ParseHostPath(entry)
		if err != nil {
			return nil, err
		}
		all = append(all, h)
	}
	return all, err
}

// ParseHostPath parses NAME or NAME/PATH. It converts an international name to its ASCII form, and an IPv6 address to
// that of AddrHost.
func ParseHostPath(s string) (HostPath, error) {
	host, below, _ := strings.Cut(s, "/")
	h := HostPath{Host: strings.ToLower(strings.TrimSuffix(host, ".")), Path: strings.TrimSuffix("/"+below, "/")}
	if len(host) <= maxInternationalHost && strings.ContainsFunc(host, func(r rune) bool { return r > unicode.MaxASCII }) {
		if ascii, err := idna.Lookup.ToASCII(host); err == nil {
			h.Host = strings.TrimSuffix(ascii, ".")
		}
	}
	if a, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil && a.Is6() && a.Zone() == "" {
		h.Host = AddrHost(a)
	}
	name, port, _ := strings.Cut(host, ":")
	switch domain, wildcard := strings.CutPrefix(h.Host, "*."); {
	case strings.Contains(s, "://"):
		return h, fmt.Errorf("write the host name %.255q without a scheme", s)
	case IsPort(port):
		return h, fmt.Errorf("a host name has no port: write %.255s, and put the port of the tasks in --http-port %s (%s)", name, port, HTTPPort)
	case wildcard && ValidHost(domain):
		return h, fmt.Errorf("%s is a wildcard, and each of these names belongs to one service and has its own certificate: list the names, "+
			"or use the labels traefik.enable=true and traefik.http.routers.NAME.rule=HostRegexp(`^[^.]+\\.%s$`)", h.Host, regexp.QuoteMeta(domain))
	case !ValidSiteHost(h.Host) || h.Path != "" && (h.Path != path.Clean(h.Path) || strings.ContainsAny(h.Path, " ?#%")):
		return h, badValue(s)
	}
	return h, nil
}

// maxInternationalHost bounds the bytes of a name that is converted.
const maxInternationalHost = 4 * 253

// IsPort reports whether s is the number of a port.
func IsPort(s string) bool {
	_, err := strconv.ParseUint(s, 10, 16)
	return err == nil
}

// LoginGroup begins the entries of the label HTTPLogin that are groups of the OpenID provider.
const LoginGroup = "group:"

// GrantName matches the names of grants.
var GrantName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.+-]{0,62}$`)

func loginEntry(s string) (string, bool) {
	if group, is := strings.CutPrefix(s, LoginGroup); is {
		return s, group != "" && len(group) <= 255 && group == strings.TrimSpace(group) && !strings.ContainsFunc(group, unicode.IsControl)
	}
	return s, GrantName.MatchString(s)
}

// Sharing says which services find the middlewares of a service. The zero value means all that are not private.
type Sharing struct {
	Shared bool
	// Group is the stack, or the label KEY=VALUE, of the limited client that wrote the routes.
	Group string
}

// Private reports whether the middlewares are found in the service's stack or group only.
func (s Sharing) Private() bool { return s.Group != "" }

// Values of the label Middlewares. MiddlewaresPrivate is followed by the group.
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
