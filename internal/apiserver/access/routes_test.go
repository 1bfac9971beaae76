package access

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// routedSpec takes labels as words NAME=VALUE, with short forms for long names.
func routedSpec(name, text string) *swarm.ServiceSpec {
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: map[string]string{}}}
	for _, word := range strings.Fields(text) {
		key, value, _ := strings.Cut(word, "=")
		first, rest, _ := strings.Cut(key, ".")
		if long, short := map[string]string{
			"r": "traefik.http.routers.", "m": "traefik.http.middlewares.",
			"stack": cluster.LabelStack, "host": labels.HTTPHost, "sharing": labels.Middlewares,
		}[first]; short {
			key = long + rest
		}
		spec.Labels[key] = strings.ReplaceAll(value, "'", "`")
	}
	return spec
}

func routedServices() []swarm.Service {
	return []swarm.Service{
		{
			Spec: *routedSpec("bank_web", `stack=bank host=bank.test m.key.compress=true r.t.rule=HostRegexp('^.+\.tenants\.bank\.test$')
				r.c.rule=Host('c.test') r.c.tls.domains[0].main=cert.test r.c.tls.domains[0].sans=*.wild.test`),
			PreviousSpec: routedSpec("bank_web", "stack=bank host=former.test"),
		},
		{Spec: *routedSpec("edge", `sharing=shared m.sso.chain.middlewares=key r.all.rule=HostRegexp('{any:.+}') r.www.rule=HostRegexp('^www\.')`)},
		{Spec: *routedSpec("zoo_web", "stack=zoo sharing=private:zoo m.auth.compress=true")},
		{Spec: *routedSpec("shop_edge", "stack=shop host=shop.test m.own.compress=true m.indirect.chain.middlewares=key")},
	}
}

func routeClients() map[string]*Identity {
	names := []string{"Bank.test.", "*.shop.test"}
	all := map[string]*Identity{}
	for name, rights := range map[string]cluster.ClientRights{
		"shop":  {Role: cluster.RoleOperate, Stacks: []string{"shop"}},
		"red":   {Role: cluster.RoleOperate, Labels: []string{"team=blue", "team=red"}},
		"boss":  {Role: cluster.RoleAdmin, Stacks: []string{"shop"}},
		"op":    {Role: cluster.RoleOperate},
		"named": {Role: cluster.RoleOperate, Stacks: []string{"shop"}, HostNames: names},
		"wide":  {Role: cluster.RoleOperate, HostNames: names},
	} {
		all[name] = &Identity{Name: name, ClientRights: rights}
	}
	return all
}

// routeCase is a write of a service. want is the value of labels.Middlewares afterwards, or "!" and a part of the error.
type routeCase struct{ client, old, spec, want string }

func checkRouteCases(t *testing.T, cases []routeCase) {
	t.Helper()
	for _, c := range cases {
		id, old := routeClients()[c.client], &swarm.ServiceSpec{}
		mine := ""
		if len(id.Stacks) > 0 {
			mine = "stack=shop "
		}
		spec, all := routedSpec("web", mine+c.spec), routedServices()
		if c.old != "" {
			old = routedSpec("web", mine+c.old)
			all = append(all, swarm.Service{Spec: *old})
		}
		err := id.checkRoutes(old, spec, all)
		if words, refused := strings.CutPrefix(c.want, "!"); refused {
			if !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), words) {
				t.Errorf("%+v: got %v", c, err)
			}
		} else if got, has := spec.Labels[labels.Middlewares]; err != nil || got != c.want || has != (got != "") {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}

func TestClientsDoNotChooseWhoFindsTheirMiddlewares(t *testing.T) {
	const private, refused = "private:shop", "!may not change the label skep.middlewares"
	checkRouteCases(t, []routeCase{
		{"shop", "", "other=1", ""},
		{"shop", "", "host=a.test", private},
		{"shop", "", "m.key.compress=true", private},
		{"shop", "", "traefik.enable=false m.key.compress=true", private},
		{"red", "", "team=red host=a.test", "private:team=red"},
		{"op", "", "host=a.test", ""},
		{"op", "host=a.test sharing=private:shop", "host=b.test", private},
		{"shop", "host=a.test", "host=a.test other=1", ""},
		{"shop", "host=a.test", "host=b.test", private},
		{"shop", "host=a.test sharing=private:shop", "host=a.test", private},
		{"shop", "host=a.test sharing=private:shop", "host=b.test sharing=private:shop", private},
		{"shop", "", "host=a.test sharing=private:shop", private},
		{"shop", "", "sharing=private:bank", refused},
		{"shop", "host=a.test sharing=private:shop", "host=a.test sharing=", refused},
		{"boss", "", "sharing=shared", refused},
		{"op", "", "sharing=shared", refused},
		{"shop", "m.a.compress=true sharing=shared", "m.a.compress=true other=1", "shared"},
		{"op", "m.a.compress=true sharing=shared", "m.a.compress=false sharing=shared", "!needs the role admin"},
		{"boss", "m.a.compress=true sharing=shared", "m.a.compress=false", "shared"},
	})
}

func TestHostNamesOfOthersAreRefused(t *testing.T) {
	const private, taken, unnamed = "private:shop", "!belongs to another part", "!rules that name their hosts"
	const domains = "r.a.rule=Host('a.test') r.a.tls.domains[0]."
	regexpPath, large := "r.p.rule=Host('bank.test')&&PathRegexp('^/shop/') ", ""
	for i := range 30 {
		large += fmt.Sprintf("m.m%d.redirectregex.regex=a{1000}b{1000}c{1000}d{1000} ", i)
	}
	const plainPath = "r.p.rule=Host('bank.test')&&PathPrefix('/shop') r.p.entrypoints=web "
	checkRouteCases(t, []routeCase{
		{"shop", "", "host=shop.test/a,www.shop.test,a.b.wild.test", private},
		{"shop", "", "host=Bank.test./a", "!skep access update shop --host-name-add bank.test"},
		{"shop", "", "r.a.rule=Host('a.test')||Host('bank.test')", taken},
		{"shop", "", "host=a.tenants.bank.test", taken},
		{"shop", "", "host=cert.test", taken},
		{"shop", "", "host=a.wild.test", taken},
		{"shop", "", "host=former.test", taken},
		{"shop", "", domains + "main=bank.test", taken},
		{"shop", "", domains + "sans=b.test,bank.test.", taken},
		{"shop", "", domains + "sans=*.test", taken},
		{"shop", "", domains + "sans=*.tenants.bank.test", taken},
		{"shop", "", domains + "sans=*.a.test", private},
		{"shop", "host=bank.test", "host=bank.test,a.test", private},
		{"shop", "host=bank.test/shop", "host=bank.test/shop,bank.test/login", taken},
		{"shop", "host=bank.test/shop", "host=bank.test/shop skep.http.tls=local", taken},
		{"shop", "r.a.rule=Host('bank.test')", "r.a.rule=Host('bank.test') r.a.priority=99", taken},
		{"shop", domains + "main=bank.test", "host=bank.test", taken},
		{"shop", regexpPath, regexpPath + large, taken},
		{"shop", plainPath, plainPath + domains + "main=bank.test r.a.tls=true", taken},
		{"shop", domains + "main=bank.test", domains + "main=bank.test r.a.tls.certresolver=x", taken},
		{"shop", domains + "main=bank.test", domains + "main=bank.test host=b.test", private},
		{"shop", "r.a.rule=Host('bank.test') traefik.enable=false", "r.a.rule=Host('bank.test')", taken},
		{"op", "", "host=bank.test/a r.a.rule=Path('/')", ""},
		{"shop", "", "r.a.rule=Path('/')", unnamed},
		{"shop", "r.a.rule=Path('/')", "r.a.rule=Path('/') host=a.test", private},
		{"shop", "r.a.rule=Path('/')", "r.a.rule=Path('/') r.a.priority=99", unnamed},
	})
	nameless := routedSpec("", "stack=shop r.a.tls.domains[0].main=bank.test")
	if err := routeClients()["shop"].checkRoutes(&swarm.ServiceSpec{}, nameless, routedServices()); err == nil {
		t.Error("a service without a name gets the certificate of another")
	}
}

func TestGrantedHostNamesAreTheOnlyOnes(t *testing.T) {
	const private, outside = "private:shop", "!is not among its host names"
	checkRouteCases(t, []routeCase{
		{"named", "", "host=bank.test/a,a.b.shop.test", private},
		{"named", "", "r.a.rule=Host('a.shop.test') r.a.tls.domains[0].main=*.shop.test", private},
		{"named", "", "r.a.rule=Host('a.shop.test') r.a.tls.domains[0].main=*.test", "!--host-name-add '*.test'"},
		{"named", "", "host=shop.test", outside},
		{"named", "", "host=myshop.test", outside},
		{"named", "", "traefik.enable=true", outside},
		{"named", "host=free.test", "host=free.test,a.shop.test", private},
		{"named", "host=free.test/a", "host=free.test", outside},
		{"wide", "", "host=a.shop.test", ""},
		{"wide", "", "host=free.test", outside},
		{"wide", "", "r.a.rule=Path('/')", "!rules that name their hosts"},
	})
}

func TestMiddlewaresOfOthersMustBeShared(t *testing.T) {
	const private, using = "private:shop", "r.a.rule=Host('a.test') r.a.middlewares="
	const refused = "!may not use the middleware key, which another part"
	checkRouteCases(t, []routeCase{
		{"shop", "", using + "own,sso,later", private},
		{"shop", "", using + "auth", private}, // another stack's private definition does not block the name
		{"shop", "", using + "key m.key.compress=true", private},
		{"shop", "", using + "Key@swarm", refused},
		{"shop", "", using + "indirect", refused},
		{"shop", "", "m.c.chain.middlewares=key", refused},
		{"red", "", "team=red stack=bank " + using + "key", refused},
		{"op", "", using + "key", ""},
		{"shop", using + "key", using + "key host=b.test", ""},
		{"shop", using + "key", using + "key m.sso.compress=true", refused},
		{"shop", using + "key", using + "key,later", refused},
		{"shop", using + "key m.key.compress=true", using + "key", refused},
		{"shop", using + "key sharing=private:shop", using + "key host=b.test", private},
	})
}

func TestMiddlewaresCannotReachAHost(t *testing.T) {
	const private, refused, address = "private:shop", "!which reaches a host", "m.a.forwardAuth.address=http://"
	cases := []routeCase{
		{"op", "", "m.a.basicauth.usersFile=/etc/users", refused},
		{"shop", "", "m.a.forwardauth.tls.key=/etc/key", refused},
		{"boss", "", "m.a.basicauth.usersfile=/etc/users", private},
		{"shop", "m.a.basicauth.usersfile=/etc/users", "m.a.basicauth.usersfile=/etc/users host=a.test", private},
		{"shop", "", address + "shop_auth:9091/verify", private},
		{"shop", "", address + "tasks.auth", private},
		{"op", "", address + "auth.example.com", refused},
	}
	for _, host := range []string{"127.0.0.1:80", "LocalHost.", "[::1]", "[::ffff:127.0.0.1]", "169.254.0.1", "[fe80::1]", "0.0.0.0", ":80", "127.1",
		"10.0.1.5", "auth.example.com", "auth.", "tasks.example.com", "localhost", "2130706433", "auth@10.0.1.5"} {
		cases = append(cases, routeCase{"shop", "", address + host, refused})
	}
	checkRouteCases(t, cases)
}

func TestRollbackDoesNotUndoWhatAnAdminShared(t *testing.T) {
	for _, c := range []struct {
		old, previous string
		allowed       bool
	}{
		{"host=b.test sharing=private:shop", "host=a.test", true},
		{"host=b.test sharing=private:shop", "host=bank.test sharing=private:shop", false},
		{"m.a.compress=true sharing=shared", "m.a.compress=true", false},
		{"m.a.compress=true sharing=private:shop", "m.a.compress=true", false},
		{"host=a.test", "m.a.compress=true sharing=shared", false},
	} {
		previous := routedSpec("web", "stack=shop "+c.previous)
		count := len(previous.Labels)
		err := routeClients()["shop"].checkRestoredRoutes(routedSpec("web", "stack=shop "+c.old), previous, routedServices())
		if (err == nil) != c.allowed || len(previous.Labels) != count {
			t.Errorf("%+v: %v, with the labels %v", c, err, previous.Labels)
		}
	}
}
