package proxy

import (
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// maxHops bounds the entries of X-Forwarded-For that are followed.
const maxHops = 32

// setForwarded finds the client and the URL that it has asked for, and writes all headers that describe them anew.
// Applications differ in which header they prefer, so none may contradict another.
func (x *exchange) setForwarded() {
	h, trusted := x.Header, contains(x.g.trustedOn(x.TLS != nil), x.Peer)
	for name := range h {
		// Drop the forwarding headers of an untrusted peer. Drop spellings such as X_Forwarded_For from any peer, because
		// CGI and its successors do not tell underscores from hyphens.
		respelled := name[0] == 'X' && strings.ContainsAny(name, "_.~!#$%&'*+^`|") && isForwarded(hyphenated(name))
		if respelled || !trusted && isForwarded(name) {
			delete(h, name)
		}
	}
	x.Client, x.secure = x.Peer, x.TLS != nil
	client := x.Peer.String()
	hops, host, port := client, x.Host, ""
	if trusted {
		hops = x.followProxies()
		client = x.Client.String()
		x.followScheme()
		if forwardedHost := firstValue(h, "X-Forwarded-Host"); forwardedHost != "" && httpguts.ValidHostHeader(forwardedHost) {
			host = forwardedHost
		}
		port = firstValue(h, "X-Forwarded-Port")
	}
	node := client
	if x.Client.Is6() {
		node = `"[` + client + `]"`
	}
	values := []string{hops, "for=" + node + `;host="` + host + `";proto=` + x.scheme(), client, x.scheme(), host, publicPort(host, port, x.secure)}
	for i, name := range [...]string{"X-Forwarded-For", "Forwarded", "X-Real-Ip", "X-Forwarded-Proto", "X-Forwarded-Host", "X-Forwarded-Port"} {
		h[name] = values[i : i+1 : i+1] // the capacity keeps an append from overwriting the next value
	}
}

// trustedOn returns the trusted proxies of the port for HTTPS, or of that for HTTP.
func (g *Gateway) trustedOn(https bool) []netip.Prefix {
	if https && g.config.Routing.Secure.Direct || !https && g.config.Routing.Plain.Direct {
		return nil
	}
	return g.config.TrustedProxies
}

func isForwarded(name string) bool {
	return strings.HasPrefix(name, "X-Forwarded-") || name == "Forwarded" || name == "X-Real-Ip"
}

// followProxies sets x.Client to the last entry of X-Forwarded-For that is not a trusted proxy. It returns the new
// value of the header: without the entries before that one, which the client may have written, and with the peer.
func (x *exchange) followProxies() string {
	hops, lines := x.Peer.String(), x.Header["X-Forwarded-For"]
	x.ForwardedFor = lines
	if len(lines) == 0 {
		return hops
	}
	rest := strings.Join(lines, ",")
	for n := 1; ; n++ {
		comma := strings.LastIndexByte(rest, ',')
		addr := parseHop(rest[comma+1:])
		if !addr.IsValid() || n > maxHops {
			// The client is unknown, and becomes 0.0.0.0. The last proxy must not count as the client, because allow lists
			// often have its network.
			x.Client = netip.IPv4Unspecified()
			return x.Client.String() + ", " + hops
		}
		x.Client, hops = addr, addr.String()+", "+hops
		if comma < 0 || !contains(x.g.config.TrustedProxies, addr) {
			return hops
		}
		rest = rest[:comma]
	}
}

// parseHop reads an address with or without a port. It returns the zero address for anything else.
func parseHop(entry string) netip.Addr {
	entry = strings.TrimSpace(entry)
	if len(entry) > 2 && entry[0] == '[' && entry[len(entry)-1] == ']' {
		entry += ":0" // netip accepts an IPv6 address in brackets only with a port
	}
	addr, err := netip.ParseAddr(entry)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(entry)
		addr = withPort.Addr()
	}
	return addr.Unmap().WithZone("")
}

// followScheme takes the scheme from a trusted proxy, if it names one.
func (x *exchange) followScheme() {
	ssl := "off"
	switch strings.ToLower(firstValue(x.Header, "X-Forwarded-Proto")) {
	case "https", "wss":
		x.secure, ssl = true, "on"
	case "http", "ws":
		x.secure = false
	default:
		return
	}
	// Rack and others also read these. A proxy that does not set them passes on those of the client.
	for _, other := range [...][2]string{{"X-Forwarded-Ssl", ssl}, {"X-Forwarded-Scheme", x.scheme()}} {
		if x.Header[other[0]] != nil {
			x.Header.Set(other[0], other[1])
		}
	}
}

// firstValue returns the first element of a list, which is from the proxy nearest to the client.
func firstValue(h http.Header, name string) string {
	first, _, _ := strings.Cut(h.Get(name), ",")
	return strings.TrimSpace(first)
}

// publicPort returns the port that the client has connected to: that in host, or else forwardedPort, which a proxy has
// sent, or else that of the scheme. A forwardedPort of 80 or 443 is ignored: if it contradicts the scheme, the proxy
// is behind another proxy and has sent its own port.
func publicPort(host, forwardedPort string, secure bool) string {
	if colon := strings.LastIndexByte(host, ':'); colon > strings.LastIndexByte(host, ']') && isPort(host[colon+1:]) {
		return host[colon+1:]
	}
	switch {
	case forwardedPort != "" && forwardedPort != "80" && forwardedPort != "443" && isPort(forwardedPort):
		return forwardedPort
	case secure:
		return "443"
	}
	return "80"
}

func isPort(s string) bool {
	n, err := strconv.ParseUint(s, 10, 16)
	return err == nil && n > 0
}

func contains(networks []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(addr) })
}
