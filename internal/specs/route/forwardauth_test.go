package route

import (
	"slices"
	"strings"
	"testing"
)

func TestForwardAuthFindsItsService(t *testing.T) {
	const port, zoo, shop = "skep.http.port=4180", "\nskep.middlewares=private:zoo", "\nskep.middlewares=private:shop"
	type services = map[string]string // labels by name; the stack is the part before "_"
	for _, c := range []struct {
		name, host, sharing string
		others              services
		want                string // a service, or "!" and a part of the problem
	}{
		{"its own stack first", "auth:4180", "", services{"shop_auth": port, "auth": port, "sso_auth": port}, "shop_auth"},
		{"the full name", "tasks.Auth:4180", "", services{"auth": port, "sso_auth": port}, "auth"},
		{"a short name in another stack", "auth:4180", "", services{"sso_auth": port, "zoo_auth": port + zoo, "old_auth": ""}, "!full name, such as old_auth or sso_auth"},
		{"a port of Traefik's", "auth:81", "", services{"auth": site + "s.s.loadbalancer.server.port=81"}, "auth"},
		{"two of any stack", "auth:4180", "", services{"a_auth": port, "b_auth": port}, "!a_auth or b_auth"},
		{"none", "auth:4180", "", services{"zoo_auth": port + zoo}, "!there is no service auth"},
		{"its own without labels", "auth:4180", "", services{"shop_auth": "", "sso_auth": port}, "!service shop_auth: add the label skep.http.port=4180"},
		{"another without labels", "sso_auth", "", services{"sso_auth": ""}, "!service sso_auth: add the label skep.http.port=80"},
		{"another port", "auth:81", "", services{"auth": port}, "!skep.http.port=4180, not 81"},
		{"behind a login", "auth:4180", "", services{"auth": port + "\nskep.http.host=b.test\nskep.http.login=ann"}, "!would bypass"},
		{"a limited client's, by its stack", "zoo_auth:4180", "", services{"zoo_auth": port + zoo}, "zoo_auth"},
		{"a limited client's in another's place", "auth:4180", "", services{"auth": port + zoo, "sso_auth": port}, "!a limited client"},
		{"a limited client's for a shared one", "auth:4180", "\nskep.middlewares=shared", services{"shop_auth": port + shop}, "!a limited client"},
		{"private", "auth:4180", shop, services{"shop_auth": port + shop}, "shop_auth"},
		{"private, by the full name", "shop_auth:4180", shop, services{"shop_auth": port}, "shop_auth"},
		{"private, to another stack", "sso_auth:4180", shop, services{"sso_auth": port}, "!reaches no others"},
		{"private, to any stack", "auth:4180", shop, services{"sso_auth": port, "auth": port}, "!reaches no others"},
		{"private for a part of the stack", "auth:4180", "\nskep.middlewares=private:team=red", services{"shop_auth": port}, "!reaches no others"},
		{"private, to an address", "192.0.2.1", shop, nil, "!may only ask a service"},
		{"an address", "auth.example.com", "", services{"auth": port}, ""},
		{"a password", "me:secret@auth", "", nil, "!cannot have a user"},
	} {
		settings, sources := Defaults(), []Source{}
		add := func(name, text string) {
			if settings.Services = append(settings.Services, name); text == "" {
				return
			}
			if stack, _, has := strings.Cut(name, "_"); has {
				text += "\n" + stackLabel + "=" + stack
			}
			sources = append(sources, Source{ID: name, Config: Parse(name, parseLines(text))})
		}
		add("shop_web", site+"r.a.middlewares=m\nm.m.forwardauth.address=http://"+c.host+"/verify"+c.sharing)
		for name, text := range c.others {
			add(name, text)
		}
		all := Compile(settings, sources)
		route, problems := all["shop_web"].Routes[0], strings.Join(all["shop_web"].Problems, "\n")
		if part, fails := strings.CutPrefix(c.want, "!"); fails || route.Refuse {
			if !fails || !route.Refuse || !strings.Contains(problems, part) || strings.Contains(problems, "secret") {
				t.Errorf("%s: refuses: %v, problems %q", c.name, route.Refuse, problems)
			}
		} else if got := route.Middlewares[0].(*ForwardAuth).Target; got.Service != c.want || c.want != "" && !slices.Contains(all[c.want].Upstreams, got.Upstream) {
			t.Errorf("%s: target %+v", c.name, got)
		}
	}
}
