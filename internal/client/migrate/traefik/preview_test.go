package traefik

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func preview(s *Setup, services ...*swarm.ServiceSpec) (p *Preview, rows []string) {
	p = s.Preview(Swarm{Services: services, Settings: s.Settings, Labels: s.Labels})
	for _, r := range p.Rows {
		rows = append(rows, fmt.Sprintf("%s %s http=%s https=%s", r.Host, r.Router, r.HTTP, r.HTTPS))
	}
	return p, rows
}

func TestOwnRoutersAndMiddlewaresMoveToTheGateway(t *testing.T) {
	spec := proxy(usual, "T.services.dummy.loadbalancer.server.port=1",
		"T.middlewares.up.redirectscheme.scheme=https", "T.middlewares.staff.basicauth.users=ann:"+hash,
		"T.routers.all.rule=HostRegexp(`{h:.+}`)", "T.routers.all.entrypoints=web", "T.routers.all.middlewares=up@swarm",
		"T.routers.board.rule=Host(`board.test`)", "T.routers.board.service=api@internal", "T.routers.board.middlewares=staff")
	app := service("app", "T.routers.app.rule=Host(`a.test`)", "T.routers.app.tls=true", "T.routers.app.middlewares=staff")
	s := read(t, spec, nil)
	p, rows := preview(s, spec, app)
	same(t, "rows", rows, []string{"HostRegexp(`{h:.+}`) all http=redirect https=", "a.test app http= https=served"})
	same(t, "lost", append(p.Lost, p.Problems...), []string(nil))
	mentions(t, s.Notes, "board leads to Traefik itself")

	spec.Labels["traefik.enable"] = "false"
	same(t, "labels that Traefik ignores", read(t, spec, nil).Labels, map[string]string{})
}

func TestPreviewFindsWhatIsLostAndOpened(t *testing.T) {
	s := read(t, proxy(usual+"--providers.file.filename=/d.yml --providers.swarm.defaultrule=Host(`x`) --entrypoints.inner.address=:81"), files{"/d.yml": `
http:
  routers: {nas: {rule: 'Host("a.test") && Path("/nas")', service: nas, middlewares: [office]}}
  services: {nas: {loadBalancer: {servers: [{url: 'http://nas.test'}]}}}
tcp: {routers: {db: {entryPoints: [websecure]}, mqtt: {entryPoints: [inner]}}}`})
	apart := service("apart", "T.routers.apart.rule=Host(`apart.test`)")
	apart.TaskTemplate.Networks = nil
	p, rows := preview(s, apart,
		service("inner", "T.routers.inner.rule=Host(`inner.test`)", "T.routers.inner.entrypoints=inner"),
		service("norule", "T.routers.norule.entrypoints=web"),
		service("plugin", "T.routers.plugin.rule=Host(`p.test`)", "T.routers.plugin.middlewares=p", "T.middlewares.p.plugin.x.y=z"))
	same(t, "rows", rows, []string{
		"a.test nas@file http=503 https=", "apart.test apart http=served https=", "inner.test inner http= https=",
		"norule norule http=served https=", "p.test plugin http=503 https=",
	})
	same(t, "lost", len(p.Lost), 4)
	for _, want := range []string{"norule has no rule", "plugin would not serve Host(`p.test`)", "nas@file would not serve", "TCP router db@file"} {
		mentions(t, p.Lost, want)
	}
	mentions(t, p.Opened, "service apart would be served, although Traefik cannot reach it")
}

func TestForwardAuthGetsTheFullNameOfItsServer(t *testing.T) {
	s := read(t, proxy(usual+"--providers.file.filename=/d.yml"),
		files{"/d.yml": `http: {middlewares: {sso: {forwardAuth: {address: "http://auth:81/verify"}}}}`})
	server, apart := service("edge_auth"), service("zoo_auth")
	server.Labels = map[string]string{"com.docker.stack.namespace": "edge"}
	apart.Labels, apart.TaskTemplate.Networks = map[string]string{"com.docker.stack.namespace": "zoo"}, nil
	s.NameAuthServers([]*swarm.ServiceSpec{server, apart})
	p, _ := preview(s, server, apart, service("app", "T.routers.app.rule=Host(`a.test`)", "T.routers.app.middlewares=sso@file"))
	mentions(t, p.Problems, "service edge_auth: add the label skep.http.port=81")
}

func TestPreviewWarnsOfNamesWithoutACertificate(t *testing.T) {
	p, _ := preview(read(t, proxy(usual), nil), service("app", "T.routers.app.rule=Host(`*.a.test`)", "T.routers.app.tls=true"))
	mentions(t, p.Problems, "handshakes fail unless a certificate covers them")
}

func TestAnInvalidEmailAddressIsLeftOut(t *testing.T) {
	s := read(t, proxy(usual+"--certificatesresolvers.ca.acme.email=${EMAIL}"), nil)
	mentions(t, s.Notes, "give one with --email")
	same(t, "address", s.Resolvers[0].Email, "")
}

func TestSitesOfTraefik1AreLost(t *testing.T) {
	p, _ := preview(read(t, proxy("--docker --docker.swarmmode"), nil),
		service("old", "traefik.port=80", "traefik.frontend.rule=Host:a.test"), service("off", "traefik.port=80", "traefik.enable=false"))
	same(t, "lost", p.Lost, []string{"service old: the gateway does not read the labels of Traefik 1"})
}

func TestAFileRouterThatOnlyRedirectsNeedsNoService(t *testing.T) {
	_, rows := preview(read(t, proxy(usual+"--providers.file.filename=/d.yml"), files{"/d.yml": `
http:
  routers: {up: {rule: 'Host("a.test")', entryPoints: [web], service: dummy, middlewares: [up]}}
  middlewares: {up: {redirectScheme: {scheme: https}}}
  services: {dummy: {loadBalancer: {servers: [{url: 'http://dummy.test'}]}}}`}))
	same(t, "rows", rows, []string{"a.test up@file http=redirect https="})
}
