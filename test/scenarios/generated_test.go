package scenarios

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// withPassword has a database, and a client with data of its own.
const withPassword = `x-skep: {generate: [PASSWORD]}
volumes: {data: {}, uploads: {}}
services:
  web: {image: busybox, init: true, command: sleep 1000d, volumes: ["uploads:/u"], environment: {URL: "db://app:${PASSWORD}@db"}}
  db: {image: busybox, init: true, command: sleep 1000d, volumes: ["data:/d"], environment: {PASSWORD: "${PASSWORD:?}"}}
`

func valuesOf(t *testing.T, f *fleet.Fleet, stack string) (in skepapi.DeployInput) {
	t.Helper()
	if err := f.Call("m1", "GET", "/skep/stacks/"+stack+"/values", nil, &in); err != nil {
		t.Fatal(err)
	}
	return in
}

func TestAValueIsGeneratedOnceAndNeverForOldData(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		file, dotEnv := " -c "+f.File(withPassword), " --env-file "+f.File("PASSWORD=development")
		passwordOf := func(service string) string {
			return f.Do("m1", "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Env}} "+service)
		}
		f.Do("m1", "stack deploy --dry-run"+file+" shop")
		if v := valuesOf(t, f, "shop").Variables; len(v) > 0 {
			t.Errorf("a dry run has stored %v", v)
		}
		f.Do("m1", "stack deploy -c "+f.File("volumes: {uploads: {}}\nservices: {web: {image: busybox, init: true, command: sleep 1000d, volumes: ['uploads:/u']}}")+" shop")
		f.Do("m1", "stack deploy"+file+dotEnv+" shop")
		password := valuesOf(t, f, "shop").Variables["PASSWORD"]
		if len(password) != 64 {
			t.Fatalf("the password is %q", password)
		}
		f.Do("m1", "stack rm --detach=false shop")
		f.Do("m1", "stack deploy"+file+" shop")
		contains(t, passwordOf("shop_db")+passwordOf("shop_web"), "PASSWORD="+password, "app:"+password+"@")
		f.Do("m1", "stack deploy"+file+" staging")
		if other := valuesOf(t, f, "staging").Variables["PASSWORD"]; other == password || other == "" {
			t.Errorf("another stack has the password %q", other)
		}

		f.Do("m1", "stack rm --detach=false shop")
		f.Do("m1", "stack set shop --rm PASSWORD")
		f.Refused(1, "the volume shop_data exists already", "m1", "stack deploy"+file+" shop")
		f.Do("m1", "stack deploy"+file+dotEnv+" shop")
		contains(t, passwordOf("shop_db"), "PASSWORD=development")
	})
}

func TestEachPreviewGeneratesItsOwnValues(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.Do("m1", "access enable")
		s.Do("m1", "access create editor --role none --no-context -q")
		s.Do("m1", "stack seal shop --image busybox")
		s.repository.Branches = []string{"feature"}
		s.repository.Push(strings.Replace(withPassword, "{generate", "{site: web, generate", 1))
		s.Do("m1", "stack follow shop "+s.repository.URL+" --previews feature --preview-domain pre.test --preview-login editor")
		preview := cluster.PreviewName("shop", "feature")
		s.Running("m1", preview+"_db", 1)
		own, main := valuesOf(t, s.Fleet, preview).Variables["PASSWORD"], valuesOf(t, s.Fleet, "shop").Variables["PASSWORD"]
		if len(own) != 64 || len(main) != 64 || own == main {
			t.Errorf("the preview has %q, and the stack %q", own, main)
		}
		if log := s.Do("m1", "stack history --log shop"); strings.Contains(log, main) {
			t.Errorf("the log has the password:\n%s", log)
		}
	})
}

func TestASiteGetsAURLOnRequest(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const site = "services: {web: {image: busybox, init: true, command: sleep 1000d, expose: ['3000'], deploy: {replicas: 0}, environment: {HOST: '${SKEP_HOST}'}}}\n"
		asks := "stack deploy --detach -c " + f.File("x-skep: {site: web}\n"+site) + " "
		routeOf := func(stack string) string {
			return f.Do("m1", `service inspect -f`, `{{index .Spec.Labels "skep.http.host"}} {{index .Spec.Labels "skep.http.port"}} `+
				`{{index .Spec.Labels "skep.http.tls"}} {{.Spec.TaskTemplate.ContainerSpec.Env}}`, stack+"_web")
		}
		f.Says("gets no URL, since the swarm has no gateway", "m1", asks+"first")
		f.Do("m1", "gateway enable --acme-directory https://127.9.0.1/dir")
		f.Do("m1", "stack deploy --detach -c "+f.File(site)+" silent")
		if route := routeOf("silent"); route != "[HOST=]" {
			t.Errorf("a stack that has not asked has %s", route)
		}
		f.Do("m1", "stack seal first --image busybox")
		f.Do("m1", asks+"first")
		address := f.IP("m1")
		contains(t, routeOf("first"), address+" 3000 local [HOST="+address+"]")
		f.Says("another site has the swarm's address", "m1", asks+"second")

		f.Do("m1", "gateway update --domain *.Apps.test")
		f.Do("m1", asks+"second")
		f.Do("m1", asks+"first")
		f.Do("m1", asks+"My_Shop")
		contains(t, routeOf("second")+routeOf("first")+routeOf("My_Shop"), "second.apps.test 3000", "first.apps.test 3000", "my-shop.apps.test 3000")
		f.Says("second.apps.test", "m1", "stack seal second")
		f.Says("my-shop.apps.test is not free", "m1", asks+"my-shop")
	})
}

func TestOneRunNamesAllObstacles(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack seal shop --image busybox --host-name shop.test")
		deploy := "stack deploy --detach -c " + f.File(`x-idle: &idle {image: busybox, deploy: {replicas: 0}}
services:
  web: {<<: *idle, ports: ["8080:80"], environment: {A: "${KEY:?}", B: "${TOKEN:?}"}}
  db: {<<: *idle, ports: ["127.0.0.1:5432:5432"]}
  game: {<<: *idle, ports: ["7777:7777/udp"]}
`) + " shop"
		r := f.Try("m1", deploy)
		contains(t, r.Err, "variable KEY is missing", "variable TOKEN is missing", "skep stack seal shop --port 7777",
			"skep stack set shop --host-name shop.test --http-service web:80")
		if r.Exit != 1 || f.Do("m1", "service ls -q") != "" {
			t.Errorf("exit code %d, or a service was created", r.Exit)
		}
		f.Refused(1, "a and b both publish the port 9000", "m1", "stack deploy shop -c "+
			f.File(`services: {a: {image: busybox, ports: ["9000:80"]}, b: {image: busybox, ports: ["9000:80"]}}`))
		f.Do("m1", "stack set shop KEY=k TOKEN=t --host-name shop.test")
		f.Do("m1", "stack seal shop --port 7777")
		f.Says("port 5432 is not published at 127.0.0.1", "m1", deploy)
	})
}
