package route

import (
	"slices"
	"testing"
)

func TestOptionsAreRefusedByName(t *testing.T) {
	using := func(option string) []string { return []string{site + "r.a.tls=true\nr.a.middlewares=m\nm.m." + option} }
	const served, refuses, auth = "a:443:local:80", "a:refuses", "forwardauth.address=https://auth.example.com\nm.m.forwardauth."
	check(t, []expectation{
		{"a file of users", Defaults(), using("basicauth.usersfile=/users"), refuses, "usersfile: not supported: the gateway reads no files"},
		{"a plugin", Defaults(), using("plugin.sso.realm=a"), refuses, "use forwardauth"},
		{"a client certificate", Defaults(), using(auth + "tls.cert=/cert"), refuses, "no client certificate"},
		{"the body", Defaults(), using(auth + "forwardbody=true"), refuses, "forwardbody: not supported"},
		{"an unknown option", Defaults(), using(auth + "strict=true"), refuses, "strict: not supported"},
		{"an unknown strategy", Defaults(), using("ipallowlist.sourcerange=::1\nm.m.ipallowlist.ipstrategy.header=a"), refuses, "header: not supported"},
		{"an old option of CORS", Defaults(), using("headers.accesscontrolalloworigin=*"), served, "write accesscontrolalloworiginlist"},
		{"an invalid option of CORS", Defaults(), using("headers.accesscontrolmaxage=long"), served, "is not a number"},
		{"an invalid criterion", Defaults(), using("ratelimit.average=1\nm.m.ratelimit.sourcecriterion.x=1"), served, "as without a sourcecriterion"},
	})
}

func TestHealthCheckIsRunAsWrittenOrNotAtAll(t *testing.T) {
	const prefix = "\ns.s.loadbalancer.healthcheck."
	parse := func(option string) *Config {
		return Parse("web", parseLines(site+"r.a.tls=true"+prefix+"path=/up"+prefix+option))
	}
	if ports := parse("port=81").Ports(80); !slices.Equal(ports, []uint16{80, 81}) {
		t.Errorf("ports %v", ports)
	}
	for _, option := range []string{"port=admin", "mode=grpc", "scheme=tcp", "status=ok", "headers.a b=c"} {
		if c := parse(option); c.Routers[0].Upstream.Health.Path != "" || len(c.Problems) != 1 {
			t.Errorf("%s: %+v, problems %v", option, c.Routers[0].Upstream.Health, c.Problems)
		}
	}
}
