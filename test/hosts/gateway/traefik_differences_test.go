//go:build root

package gateway

const annsPassword = " | Authorization: Basic YW5uOnBhc3N3b3Jk"

// directProbes come from a client that is not trusted. Traefik's entry points have no settings, so the routers decide.
var directProbes = []probe{
	{301, "GET http://shop.test/a"}, // Traefik knows this middleware once its own task runs
	{200, "GET http://plain.test/a?b=c%20d"},
	{200, "POST http://plain.test/"},
	{200, "GET http://PLAIN.test:80/"},
	{200, "GET http://bare.test/"},
	{404, "GET http://unknown.test/"},
	{302, "GET http://pair.test/a?b"},
	{307, "POST http://pair.test/"},
	{401, "GET https://pair.test/"},
	{401, "GET https://pair.test/ | Authorization: Basic YW5uOndyb25n"},
	{200, "GET https://pair.test/" + annsPassword},
	{401, "GET http://both.test/"},
	{308, "POST http://shop.test/a"},
	{200, "GET https://shop.test/"},
	{200, "GET https://shop.test/ | Sni:"},
	{200, "GET https://shop.test/.well-known/acme-challenge/unknown"},
	{401, "GET https://shop.test/admin"},
	{200, "GET https://shop.test/admin | X-Debug: 1 | X-User: root" + annsPassword},
	{404, "GET https://plain.test/ | Sni: shop.test"},
	{404, "GET http://guarded.test/"},

	// What is not served.
	{404, "GET http://not-enabled.test/"},
	{404, "GET http://inner.test/"},
	{404, "GET http://one.test/"},
	{404, "GET http://caddy.test/"},
	{404, "GET http://unserved-dialects/"},
	{404, "GET http://misplaced.test/"},
	{404, "GET http://third.test/"},
	{404, "GET http://lost.test/"},
	{418, "GET http://noop.test/"},
	{502, "GET http://closed.test/"},
	{200, "GET https://tunnel.test/"},

	// Rules and services.
	{200, "GET http://plain.test/?version=2"},
	{200, "GET http://plain.test/?version=3"},
	{200, "DELETE http://plain.test/"},
	{200, "GET http://plain.test/ | X-Beta: 1"},
	{200, "GET http://plain.test/v1/"},
	{200, "GET http://plain.test/v0/"},
	{401, "GET http://plain.test/private | X-Beta: 1"},
	{200, "GET http://acme.tenants.test/"},
	{404, "GET http://a.b.tenants.test/"},
	{200, "GET http://a.wild.test/"},
	{404, "GET http://a.b.wild.test/"},
	{200, "GET http://store.test/"},
	{200, "GET http://plain.test/hints"},

	// Paths.
	{200, "GET http://plain.test/a%2Fb"},
	{200, "GET http://plain.test/a%2F..%2Fb"},
	{200, "GET http://plain.test/https://x.test/y"},
	{200, "GET http://plain.test/a/../b/./c"},
	{200, "GET http://plain.test/%7Ea%20b;c=d?e;f"},
	{401, "GET http://plain.test/a/../private"},
	{401, "GET http://plain.test//private"},
	{401, "GET http://plain.test/%70rivate"},
	{200, "GET http://plain.test/a%2F..%2Fprivate"},

	// Middlewares.
	{302, "GET https://guarded.test/a?b | Remote-User: root"},
	{302, "POST https://guarded.test/a"},
	{200, "GET https://guarded.test/a?b | Cookie: session=ann | Remote-User: root | Remote-Groups: admins"},
	{200, "GET http://cors.test/ | Origin: https://a.test"},
	{200, "GET http://cors.test/ | Origin: https://other.test"},
	{200, "OPTIONS http://cors.test/ | Origin: https://b.test | Access-Control-Request-Method: PUT"},
	{200, "OPTIONS http://cors.test/"},
	{200, "GET http://strip.test/app/a%2Fb?c"},
	{200, "GET http://strip.test/app"},
	{200, "GET http://strip.test/other | X-Forwarded-Prefix: /forged"},
	{200, "GET http://strip-regex.test/users/12/posts?a"},
	{200, "GET http://strip-regex.test/a/users/12"},
	{200, "GET http://replace.test/a/b?c"},
	{200, "GET http://replace-regex.test/old/a%20b?c"},
	{200, "GET http://replace-regex.test/other"},
	{301, "GET http://www.moved.test/a?b"},
	{413, "POST http://small.test/"},
	{200, "GET http://zipped.test/ | Accept-Encoding: gzip"},

	// Forged addresses.
	{200, "GET http://plain.test/ | X-Forwarded-For: 203.0.113.7 | X-Forwarded-Proto: https | X-Forwarded-Host: a.test | X-Real-Ip: 203.0.113.7"},
	{301, "GET http://shop.test/ | X-Forwarded-Proto: https"},
	{403, "GET http://office.test/ | X-Forwarded-For: 203.0.113.7"},
	{403, "GET http://depth.test/ | X-Forwarded-For: 203.0.113.7"},
	{404, "GET http://client.test/ | X-Forwarded-For: 203.0.113.7"},
}

// balancedProbes come from a trusted load balancer. Traefik's entry points have the redirect, TLS and a middleware.
var balancedProbes = []probe{
	{200, "GET https://bare.test/"},
	{301, "GET http://bare.test/a?b"},
	{301, "GET http://both.test/"},
	{401, "GET https://both.test/"},
	{200, "GET https://both.test/" + annsPassword},
	{301, "GET http://plain.test/"},
	{404, "GET https://plain.test/ | Sni: shop.test"},
	{301, "GET http://unknown.test/"},
	{200, "GET https://shop.test/ | X-Forwarded-For: 203.0.113.7"},
	{200, "GET https://shop.test/ | X-Forwarded-For: 192.0.2.1, 203.0.113.7 | X-Forwarded-Proto: https | Forwarded: for=192.0.2.1"},
	{200, "GET https://shop.test/ | X-Forwarded-For: 203.0.113.7:50000"},
	{200, "GET https://shop.test/ | X-Forwarded-Host: www.shop.test | X-Forwarded-Port: 8443"},
	{200, "GET https://shop.test/ | Proxy: 203.0.113.7"},
	{418, "GET http://bare.test/ | X-Forwarded-Proto: https"},
	{418, "GET http://bare.test/ | X-Forwarded-Proto: wss"},
	{403, "GET https://office.test/ | X-Forwarded-For: 203.0.113.7"},
	{200, "GET https://office.test/ | Proxy: 203.0.113.7"},
	{404, "GET https://client.test/ | X-Forwarded-For: 203.0.113.7"},
	{200, "GET https://client.test/ | Proxy: 203.0.113.7"},
	{200, "GET https://depth.test/ | X-Forwarded-For: 192.0.2.1, 203.0.113.7"},
	{403, "GET https://depth.test/ | X-Forwarded-For: 203.0.113.7, 192.0.2.1"},
	{200, "GET https://excluded.test/ | X-Forwarded-For: 203.0.113.7, 198.51.100.1"},
	{403, "GET https://excluded.test/ | X-Forwarded-For: 203.0.113.7, 192.0.2.1"},
}

// difference is an aspect of an observation in which the gateway differs from Traefik on purpose.
type difference struct {
	request string // a part of "direct REQUEST" or "balanced REQUEST"; "" stands for all
	aspect  string
	gateway string // a regular expression for what the gateway does
	reason  string
}

var traefikDifferences = []difference{
	{"", "< Alt-Svc", `h3=":443".*`, "HTTP/3 is always on."},
	{"", "> Forwarded", `for=[\d.]+;host="[^"]+";proto=https?`, "Some frameworks prefer it, so it is written anew and agrees with X-Forwarded-…."},
	{"", "< X-Request-Id", "[0-9a-f]{16}", "Each request gets an id, by which `skep requests` finds it."},
	{"", "> X-Request-Id", "[0-9a-f]{16}", "The task gets that id for its log."},
	{"", "> X-Forwarded-Server", "", "Traefik sends the name of its container."},
	{"", "> Accept-Encoding", "", "Traefik asks for gzip for a client that does not, and unpacks it."},
	{"guarded.test", "> User-Agent", "", "For a client without one, Traefik's call to forwardauth has that of Go."},
	{"direct DELETE", "> Content-Length", "0", "It says the same as no header."},
	{"?version=2", "< Set-Cookie", "task=[0-9a-f]{16}; Path=/; HttpOnly", "Each proxy has its own names for tasks."},

	{"lost.test", "status", "503", "Dropping a router whose middleware is missing could hand its requests to one without protection."},
	{"closed.test", "status", "503", "The request waits for a task that accepts it; Traefik says 502 at once."},
	{"tunnel.test", "status", ".*tls: .*", "The gateway routes HTTP only, and the deploy says so."},
	{"/%7Ea", "path", `/%7Ea%20b;c=d\?e;f`, "The task gets what was sent; Traefik decodes %7E, and turns a query's ; into &."},
	{"/a%2F..%2Fprivate", "status", "401", "A task may read it as /private, which has a password."},
	{"strip.test/app", "path", "/v1/", "stripprefix leaves / of a whole path, as in Traefik 2."},

	{"balanced GET http://bare.test/ | X-Forwarded-Proto", "status", "200", "The load balancer has ended TLS; Traefik then says 418."},
	{"X-Forwarded-For: 192.0.2.1, 203.0.113.7", "> X-Forwarded-For", `203.0.113.7, [\d.]+`, "Entries before the client may be forged."},
	{"balanced GET https://excluded.test/", "> X-Forwarded-For", `198.51.100.1, [\d.]+`, "The same."},
	{"X-Forwarded-For: 203.0.113.7:50000", "> X-Forwarded-For", `203.0.113.7, [\d.]+`, "Many applications cannot read a port there."},
	{"balanced", "> X-Real-Ip", "203.0.113.7|198.51.100.1", "It is the client; Traefik names the load balancer."},
}
