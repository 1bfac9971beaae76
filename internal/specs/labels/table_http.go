package labels

// httpRows are the rows of the table for the labels skep.http.…, which the gateway reads.
var httpRows = []Label{
	{
		Name: HTTPHost, On: []Noun{Service}, Example: "shop.example.com",
		parse:   func(o *Options, v string) error { return set(&o.HTTPHost, v, hostPaths) },
		Values:  "List of `NAME` or `NAME/PATH`",
		Default: "The gateway does not serve the service",
		Help:    "Makes the gateway send requests for these host names to the service, on ports 80 and 443 of every node. With a path, only requests below it.",
		Flag:    "http-host",
	},
	{
		Name: HTTPLogin, On: []Noun{Service}, Example: "alice,group:staff",
		parse:   func(o *Options, v string) error { return set(&o.HTTPLogin, v, list(loginEntry)) },
		Values:  "List of users (`skep access create`), and of `group:NAME` for groups of the OpenID provider",
		Default: "No sign-in",
		Help:    "Makes the gateway admit only these users, after they have signed in. Tasks get the user in the header `X-Skep-User`.",
		Flag:    "http-login", Usage: "Users and groups that the gateway admits after they have signed in (e.g., alice,group:staff)",
	},
	{
		Name: HTTPMainHost, On: []Noun{Service}, Example: "shop.example.com",
		parse:   func(o *Options, v string) error { return set(&o.HTTPMainHost, v, mainHost) },
		Values:  "One of the names in `skep.http.host`",
		Default: "The tasks get the requests for all names",
		Help:    "Redirects the other host names of the service to this one, permanently and with path and query.",
	},
	{
		Name: HTTPMaxBody, On: []Noun{Service}, Example: "10m",
		parse:   func(o *Options, v string) error { return set(&o.HTTPMaxBody, v, size) },
		Values:  "Size, such as `512k` or `10m`",
		Default: "No limit",
		Help:    "Refuses larger bodies of requests with status 413.",
		Flag:    "http-max-body", Usage: "Largest body of a request that the gateway accepts (e.g., 10m)",
	},
	{
		Name: HTTPPort, On: []Noun{Service}, Example: "8080",
		parse:   func(o *Options, v string) error { return set(&o.HTTPPort, v, number(1, 65535)) },
		Values:  "1 to 65535",
		Default: "The target of the first published TCP port, or 80",
		Help:    "The port of the tasks to which the gateway sends requests.",
		Flag:    "http-port", Usage: "Port of the tasks to which the gateway sends requests (default: the target of the first published TCP port, or 80)",
	},
	{
		Name: HTTPRate, On: []Noun{Service}, Example: "100",
		parse:   func(o *Options, v string) error { return set(&o.HTTPRate, v, number(1, 1_000_000)) },
		Values:  "1 to 1000000",
		Default: "No limit",
		Help:    "The number of requests per second that each node accepts from one client address. More get status 429.",
		Flag:    "http-rate", Usage: "Requests per second that the gateway of a node accepts from one client",
	},
	{
		Name: HTTPRawPath, On: []Noun{Service}, Example: "true",
		parse:   func(o *Options, v string) error { return set(&o.HTTPRawPath, v, boolean) },
		Values:  "`true`, `false`",
		Default: "`false`",
		Help:    "Gives the tasks the path as the client sent it, with empty segments and encoded slashes.",
		Flag:    "http-raw-path", Usage: "Pass on the path of a request as it was sent (true)",
	},
	{
		Name: HTTPScheme, On: []Noun{Service}, Example: "h2c",
		parse: func(o *Options, v string) error {
			return set(&o.HTTPScheme, v, oneOf(SchemeHTTP, SchemeHTTPS, SchemeH2C))
		},
		Values:  "`http`, `https`, `h2c`",
		Default: "`http`; gRPC requests use `h2c`",
		Help:    "The protocol between the gateway and the tasks. `h2c` is HTTP/2 without TLS. Certificates of tasks are not verified.",
		Flag:    "http-scheme", Usage: "Protocol between the gateway and the tasks: http, https, h2c (default http)",
	},
	{
		Name: HTTPSources, On: []Noun{Service}, Example: "10.0.0.0/8",
		parse:   func(o *Options, v string) error { return set(&o.HTTPSources, v, sources) },
		Values:  "List of networks or addresses",
		Default: "All clients",
		Help:    "Refuses requests from other addresses with status 403.",
		Flag:    "http-sources", Usage: "Subnets from which the gateway accepts requests (e.g., 10.0.0.0/8)",
	},
	{
		Name: HTTPSticky, On: []Noun{Service}, Example: "true",
		parse:   func(o *Options, v string) error { return set(&o.HTTPSticky, v, boolean) },
		Values:  "`true`, `false`",
		Default: "`false`",
		Help:    "Sends all requests of a browser to the same task, by a cookie, while that task serves.",
		Flag:    "http-sticky", Usage: "Send all requests of a browser to the same task (true)",
	},
	{
		Name: HTTPTLS, On: []Noun{Service}, Example: "local",
		parse:   func(o *Options, v string) error { return set(&o.HTTPTLS, v, oneOf(TLSACME, TLSLocal, TLSOff)) },
		Values:  "`acme`, `local`, `off`",
		Default: "`acme`",
		Help: "Where certificates for the host names come from if no secret has one: " +
			"from the ACME CA of the gateway, or from the local CA of the swarm. `off` serves plain HTTP only.",
		Flag: "http-tls", Usage: "Source of certificates for the host names: acme, local, off (default acme)",
	},
}
