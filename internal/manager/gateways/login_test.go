package gateways

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/grants/ticket"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// loginSwarm has the user alice, and two services that admit her and the group staff.
type loginSwarm struct {
	*state
	used usedCodes
	now  time.Time
}

func newLoginSwarm(t *testing.T) *loginSwarm {
	s := &loginSwarm{state: newState(t), now: time.Now()}
	s.editCluster(func(c *cluster.Cluster) {
		c.Remote, c.OIDC = cluster.RemoteAPI{Port: 2376, Names: []string{"*.test", "swarm.test", "other.test"}}, &cluster.OIDC{ID: "first"}
	})
	s.apply(store.Grants.Create(&cluster.Grant{ID: "g", Name: "alice", PasswordHash: []byte("first")}))
	for id, hosts := range map[string]string{"wiki": "a.test,b.test", "shop": "a.test/shop"} {
		s.apply(store.Services.Create(&cluster.Service{ID: id, Spec: loginSpec(id, labels.HTTPHost, hosts, labels.HTTPLogin, "alice,group:staff")}))
	}
	return s
}

func loginSpec(name string, pairs ...string) *swarm.ServiceSpec {
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: map[string]string{}}}
	for pair := range slices.Chunk(pairs, 2) {
		spec.Labels[pair[0]] = pair[1]
	}
	return spec
}

func (s *loginSwarm) editCluster(edit func(*cluster.Cluster)) {
	c := *s.View().Cluster()
	edit(&c)
	s.apply(store.PutCluster(&c))
}

func (s *loginSwarm) editAlice(edit func(*cluster.Grant)) {
	g := *store.Grants.Get(s.View(), "g")
	edit(&g)
	s.apply(store.Grants.Update(&g))
}

func (s *loginSwarm) relabel(pairs ...string) {
	wiki := *store.Services.Get(s.View(), "wiki")
	wiki.Spec = loginSpec("wiki", pairs...)
	s.apply(store.Services.Update(&wiki))
}

var (
	alice  = ticket.Ticket{Grant: "g", User: route.User{ID: "alice"}}
	member = ticket.Ticket{User: route.User{ID: "bob@a.test", Groups: []string{"board", "staff"}}}
)

// code returns a new code for the wiki at a.test, and the browser with the verifier "mine".
func (s *loginSwarm) code(t ticket.Ticket) string {
	s.now = s.now.Add(time.Millisecond)
	t.Service, t.Host, t.Challenge, t.Until = "wiki", "a.test", route.Challenge("mine"), s.now.Add(ticket.CodeTime)
	code, err := t.Sign(s.View(), s.now)
	if err != nil {
		s.t.Fatal(err)
	}
	return code
}

func (s *loginSwarm) redeem(code, host, verifier string) string {
	return s.used.redeem(s.View(), route.CodeRedemption{Host: host, Code: code, Verifier: verifier}, s.now).Session
}

func (s *loginSwarm) check(service, host, session string) route.LoginAnswer {
	return checkSession(s.View(), route.SessionCheck{Service: service, Host: host, Session: session}, s.now)
}

func TestACodeWorksOnceInItsBrowser(t *testing.T) {
	s := newLoginSwarm(t)
	code, shown := s.code(alice), s.code(alice)
	if s.check("wiki", "a.test", code).User.ID != "" {
		t.Error("a code is a session")
	}
	session := s.redeem(code, "a.test", "mine")
	if session == "" {
		t.Fatal("no session")
	}
	for what, got := range map[string]string{
		"a second time":         s.redeem(code, "a.test", "mine"),
		"in another browser":    s.redeem(shown, "a.test", "other"),
		"after another browser": s.redeem(shown, "a.test", "mine"),
		"at another host name":  s.redeem(s.code(alice), "b.test", "mine"),
		"if it is a session":    s.redeem(session, "a.test", "mine"),
	} {
		if got != "" {
			t.Errorf("a code works %s", what)
		}
	}
	code = s.code(alice)
	if s.now = s.now.Add(ticket.CodeTime); s.redeem(code, "a.test", "mine") != "" {
		t.Error("an old code works")
	}
}

func TestASessionOpensOneServiceAtOneHostName(t *testing.T) {
	s := newLoginSwarm(t)
	session := s.redeem(s.code(member), "a.test", "mine")
	if u := s.check("wiki", "a.test", session).User; u.ID != "bob@a.test" || !slices.Equal(u.Groups, []string{"staff"}) {
		t.Errorf("the user is %+v", u)
	}
	text, _, _ := strings.Cut(s.redeem(s.code(alice), "a.test", "mine"), ".")
	_, signature, _ := strings.Cut(session, ".")
	for i, a := range []route.LoginAnswer{
		s.check("shop", "a.test", session), s.check("wiki", "b.test", session), s.check("wiki", "a.test", text+"."+signature), s.check("wiki", "a.test", ""),
	} {
		if a.User.ID != "" || a.Page != "https://swarm.test:2376"+route.LoginPage {
			t.Errorf("case %d: %+v", i, a)
		}
	}
}

func TestWhatEndsASession(t *testing.T) {
	for name, c := range map[string]struct {
		user   ticket.Ticket
		change func(*loginSwarm)
	}{
		"its time":        {alice, func(s *loginSwarm) { s.now = s.now.Add(ticket.SessionTime) }},
		"a new password":  {alice, func(s *loginSwarm) { s.editAlice(func(g *cluster.Grant) { g.PasswordHash = []byte("second") }) }},
		"a removed user":  {alice, func(s *loginSwarm) { s.apply(store.Grants.Delete(store.Grants.Get(s.View(), "g"))) }},
		"other users":     {alice, func(s *loginSwarm) { s.relabel(labels.HTTPHost, "a.test", labels.HTTPLogin, "group:alice,group:staff") }},
		"other groups":    {member, func(s *loginSwarm) { s.relabel(labels.HTTPHost, "a.test", labels.HTTPLogin, "alice,staff") }},
		"other hosts":     {alice, func(s *loginSwarm) { s.relabel(labels.HTTPHost, "b.test", labels.HTTPLogin, "alice") }},
		"a new provider":  {member, func(s *loginSwarm) { s.editCluster(func(c *cluster.Cluster) { c.OIDC = &cluster.OIDC{ID: "second"} }) }},
		"no dashboard":    {alice, func(s *loginSwarm) { s.editCluster(func(c *cluster.Cluster) { c.Remote.Port = 0 }) }},
		"new join tokens": {alice, func(s *loginSwarm) { s.editCluster(func(c *cluster.Cluster) { c.RootCA.ManagerToken = "new" }) }},
	} {
		s := newLoginSwarm(t)
		session := s.redeem(s.code(c.user), "a.test", "mine")
		before := s.check("wiki", "a.test", session)
		c.change(s)
		if after := s.check("wiki", "a.test", session); before.User.ID == "" || after.User.ID != "" {
			t.Errorf("%s: before %+v, after %+v", name, before, after)
		}
	}
}

func TestNoCodeForUsersAndHostsThatTheLabelsDoNotName(t *testing.T) {
	s := newLoginSwarm(t)
	s.relabel(labels.HTTPHost, "a.test", labels.HTTPLogin, "alice", "traefik.enable", "true", "traefik.http.routers.all.rule", "HostRegexp(`.+`)")
	for words, asked := range map[string]ticket.Ticket{
		"not among the host names": {Host: "elsewhere.test", Grant: "g", User: alice.User},
		"may not open":             {Host: "a.test", User: route.User{ID: "alice", Groups: []string{"alice"}}},
	} {
		asked.Service, asked.Until = "wiki", s.now.Add(time.Minute)
		if _, err := asked.Sign(s.View(), s.now); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("want %q, got %v", words, err)
		}
	}
}

func TestALoginThatCannotWorkSaysWhatToDo(t *testing.T) {
	s := newLoginSwarm(t)
	says := func(spec *swarm.ServiceSpec, all ...string) {
		t.Helper()
		got := loginProblems(s.View(), spec, labels.Parse(spec.Labels))
		if !slices.EqualFunc(got, all, strings.Contains) {
			t.Errorf("got %q, want %q", got, all)
		}
	}
	wiki := store.Services.Get(s.View(), "wiki").Spec
	says(wiki, "gateway enable")
	gateway := loginSpec(cluster.GatewayService, labels.Gateway, "true")
	gateway.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Env: []string{cluster.GatewayEnv + `={"HTTPPort":80,"HTTPSPort":443}`}}
	s.apply(store.Services.Create(&cluster.Service{ID: "gateway", Spec: gateway}))
	says(wiki)
	says(loginSpec("new", labels.HTTPHost, "c.test", labels.HTTPLogin, "carol", labels.HTTPTLS, "off"), "access create carol", "--http-tls")
	open := loginSpec("new", labels.HTTPLogin, "alice", "traefik.enable", "true", "traefik.http.routers.all.rule", "HostRegexp(`.+`)")
	open.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
	says(open, "published ports", "router all")
	s.editAlice(func(g *cluster.Grant) { g.PasswordHash = nil })
	s.editCluster(func(c *cluster.Cluster) { c.Remote.Port, c.OIDC = 0, nil })
	says(wiki, "access enable", "access password alice", "access oidc")
}
