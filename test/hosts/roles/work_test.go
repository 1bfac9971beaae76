//go:build root

package roles

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// shopStack returns the file of a stack with all that a limited client may use. hook is its command before updates.
func shopStack(version int, hook string) string {
	return fmt.Sprintf(`services:
  web:
    image: localhost:5999/busybox
    command: [sh, -c, 'cat /run/secrets/key >/data/key; echo v%d >/data/index.html; exec httpd -f -h /data']
    volumes: [data:/data]
    secrets: [key]
    stop_grace_period: 0s
    deploy:
      update_config: {monitor: 1ms}
      labels: {skep.http.host: shop.test, skep.http.tls: "off", skep.hook.pre-update: %q}
  report:
    image: localhost:5999/busybox
    command: cat /data/key
    volumes: [data:/data]
    deploy: {mode: replicated-job, labels: {skep.schedule: "@daily"}}
volumes: {data: {}}
secrets: {key: {external: true, name: shop_key}}
`, version, hook)
}

// TestLimitedClientsWork deploys, updates, rolls back and removes a stack as its client, in each way that there is.
func TestLimitedClientsWork(t *testing.T) {
	fleet.Parallel(t)
	f := newTenants(t, "m1")
	f.Do("m1", "tag busybox:1 localhost:5999/busybox") // a registry that refuses at once
	f.Do("m1", "gateway enable --no-acme")
	f.Do("m1", "access update --host-name-add shop.test "+tenant.Of(f, "m1", "shop").Socket)
	for _, way := range []string{"skep", "docker", "dashboard"} {
		t.Run(way, func(t *testing.T) { workAsShop(f.In(t), way) })
	}
	shop := tenant.Of(f, "m1", "shop")
	shop.Denied("--host-name-add other.test", fleet.CreateQuiet+"--name shop_other --http-host other.test"+sleeping)

	shop.Do("secret create shop_key " + f.File("key"))
	shop.Do("stack deploy -q --resolve-image never -c", f.File(shopStack(1, "true")), "shop")
	failing := f.File(shopStack(2, "sh -c 'echo no such table; exit 3'"))
	shop.Denied("the pre-update command has failed", "stack deploy -q --resolve-image never -c", failing, "shop")
	if out := shop.Do("service logs shop_web-pre-update"); !strings.Contains(out, "no such table") {
		t.Errorf("the log of the failed hook: %q", out)
	}
	tenant.Of(f, "m1", "red").Denied("no such", "service logs shop_web-pre-update")
	// The container of this service has no label of the stack, and the job of its hook creates volumes.
	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_plain --replicas 0 --mount dst=/v --mount src=shop_new,dst=/n"+sleeping)
	shop.Do("service update -q --no-resolve-image --update-monitor 1ms --pre-update true --env-add A=b shop_plain")
	f.Eventually("the hook has created the client's volume", func() string { return shop.Try("volume inspect shop_new").Err })
	t.Run("with an admin", func(t *testing.T) { workWithAdmin(f.In(t)) })
	if out := f.Try("m1", "doctor").Out; strings.Contains(out, "could not create") {
		t.Errorf("doctor objects to ordinary work:\n%s", out)
	}
}

// workWithAdmin changes a stack that an admin has given more than its client could.
func workWithAdmin(f *fleet.Fleet) {
	const deploy = "stack deploy -d --resolve-image never -c"
	file := func(version int) string {
		return f.File(fmt.Sprintf(`services:
  app: {image: "busybox:1", command: "sleep %d", secrets: [key], networks: [bank], deploy: {replicas: 0}}
  agent:
    {image: "busybox:1", environment: [B=1, A=2], volumes: [/run/hostonly:/h], deploy: {replicas: 0, resources: {limits: {pids: %[1]d}}}}
secrets: {key: {external: true, name: bank_s}}
networks: {bank: {external: true, name: bank_ov}}
`, version))
	}
	f.Do("m1", "access socket --role operate --stack blog --stack wiki "+tenant.Of(f, "m1", "blog").Socket)
	blog := tenant.Of(f, "m1", "blog")
	f.Do("m1", deploy, file(10), "blog")
	blog.Do("service scale -d blog_agent=0")
	blog.Do(deploy, file(20), "blog")
	f.CLI = "docker"
	blog.Do(deploy, file(30), "blog")
	f.CLI = "skep"
	f.Do("m1", "stack rollback -d blog 2")
	blog.Denied(needsAdmin, "stack rm blog")
	blog.Do("service inspect blog_app")
	blog.Do("volume create wiki_pages")

	// Only the node can tell that the templated name is a host path.
	f.Do("m1", hostVolume+"blog_1")
	blog.Do(fleet.CreateQuiet + "--name blog_files --mount src=blog_{{.Task.Slot}},dst=/f" + sleeping)
	f.Prints("m1", "service ps --no-trunc blog_files", "--host-path-add /run/hostonly")
	f.Do("m1", "access update --host-path-add /run/hostonly "+blog.Socket)
	blog.Do("service update -q --no-resolve-image --update-monitor 1ms --force blog_files")

	red := tenant.Of(f, "m1", "red")
	data := f.File("x")
	redFile := func(seconds int, labels string) string {
		return f.File(fmt.Sprintf("services:\n  db: {image: 'busybox:1', command: sleep %d, stop_grace_period: 0s, volumes: ['data:/d'], secrets: [s], "+
			"deploy: {labels: [%s]}}\nvolumes: {data: {}}\nsecrets: {s: {file: %s, labels: [%[2]s]}}\n", seconds, labels, data))
	}
	red.Do("stack deploy -q --resolve-image never -c", redFile(1000, ""), "red")
	red.Do("volume inspect red_data")
	if out := red.Do(deploy, redFile(1000, ""), "red"); strings.Contains(out, "Updating") {
		f.T.Errorf("the same file changes the stack of a client of labels:\n%s", out)
	}
	f.Refused(1, "the label team=red in the file", "m1", deploy, redFile(1000, ""), "red")
	f.Do("m1", deploy, redFile(2000, "team=red"), "red")
	red.Do(deploy, redFile(3000, ""), "red")
	f.Do("m1", "access update --stack-add red "+red.Socket)
	red.Do("stack deploy -q --resolve-image never -c", redFile(4000, ""), "red")
	if out := tenant.Of(f, "m1", "rd").Do("stack history --format json red"); !strings.Contains(out, "db: command") || strings.Contains(out, "sleep") {
		f.T.Errorf("the role read must see which fields have changed, and not their values:\n%s", out)
	}
	blog.Do("create --name wiki-web-1 --label com.docker.compose.project=wiki busybox:1")
	red.Denied("may not use the volume", fleet.CreateQuiet+"--name guest --label com.docker.stack.namespace=red --mount src=bank_pg,dst=/d"+sleeping)
}

func workAsShop(f *fleet.Fleet, way string) {
	if way == "docker" {
		f.CLI = way
	}
	shop := tenant.Of(f, "m1", "shop")
	detach := fmt.Sprint(" --detach=", way == "docker") // a rollback returns only to a revision that has served
	deploy := func(version int) {
		shop.Do("stack deploy"+detach+" --resolve-image never -c", f.File(shopStack(version, "ls /data")), "shop")
	}
	rollback, remove := func() { shop.Do("stack rollback -d shop") }, func() { shop.Do("stack rm shop") }
	switch way {
	case "docker":
		rollback = func() { shop.Do("service rollback -d shop_web") }
	case "dashboard":
		page := page(f, shop.Socket)
		deploy = func(version int) {
			if version == 1 {
				page.apply("deploy", "deploy", "name", "shop", "file", shopStack(1, "ls /data"))
			} else {
				page.apply("stacks/shop/file", "stacks/shop/deploy", "file", shopStack(version, "ls /data"))
			}
		}
		rollback = func() { page.apply("stacks/shop/releases", "stacks/shop/rollback", "revision", "1") }
		remove = func() { page.apply("stacks/shop/settings", "stacks/shop/remove") }
	}
	serves := func(version int) {
		f.T.Helper()
		f.Eventually(fmt.Sprint("the shop serves version ", version), func() string {
			r := f.Exec(nil, "curl", "-sm2", "-H", "Host: shop.test", "http://"+f.IP("m1")+"/")
			state := shop.Do("service inspect shop_web --format", "{{with .UpdateStatus}}{{.State}}{{else}}completed{{end}}")
			if r.Out != fmt.Sprintf("v%d\n", version) || !strings.HasSuffix(state, "completed") {
				return fmt.Sprint(r.Out, state, f.Tasks("m1", "shop_web"))
			}
			return ""
		})
	}
	shop.Do("secret create shop_key " + f.File("key for "+way))
	deploy(1)
	serves(1)
	deploy(2)
	serves(2)
	rollback()
	serves(1)
	shop.Do("service update -d --no-resolve-image --force shop_report")
	f.Eventually("the job reads the volume", func() string {
		if r := shop.Try("service logs --raw shop_report"); !strings.Contains(r.Out, "key for "+way) {
			return r.Out + r.Err + "."
		}
		return ""
	})
	if way == "skep" {
		if out := shop.Do("stack deploy -d --resolve-image never -c", f.File(shopStack(1, "ls /data")), "shop"); strings.Contains(out, "Updating") {
			f.T.Errorf("the same file changes the stack:\n%s", out)
		}
	}
	remove()
	f.Eventually("the client removes its volume, and the network is gone", func() string {
		return shop.Try("volume rm -f shop_data").Err + f.Do("m1", "network ls -q --filter name=shop_default")
	})
	if left := f.Do("m1", "service ls -q --filter name=shop") + f.Do("m1", "secret ls -q --filter name=shop"); left != "" {
		f.T.Errorf("left of the stack: %s", left)
	}
}

// browser runs no scripts, and has the dashboard open.
type browser struct {
	t    *testing.T
	http *http.Client
	base string // ends with /ui/
}

// page starts a dashboard for the client of a socket.
func page(f *fleet.Fleet, socket string) *browser {
	jar, _ := cookiejar.New(nil)
	link := command.Dashboard(f, append(f.Env, "DOCKER_HOST=unix://"+socket)...)
	at, err := url.Parse(link)
	if err != nil {
		f.T.Fatal(err)
	}
	p := &browser{f.T, &http.Client{Jar: jar, Timeout: fleet.CmdTimeout}, "http://" + at.Host + "/ui/"}
	p.send(link, nil)
	return p
}

// send gets a page, or posts a form to it. It returns "" if the form has made a change.
func (p *browser) send(to string, form url.Values) string {
	p.t.Helper()
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(p.t.Context(), method, to, strings.NewReader(form.Encode()))
	if err != nil {
		p.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Origin", strings.TrimSuffix(p.base, "/ui/"))
	resp, err := p.http.Do(r)
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	if resp.Request.Method != method { // redirected
		return ""
	}
	return string(body)
}

var (
	hiddenField = regexp.MustCompile(`<input type="hidden" name="(token|from)" value="([^"]*)"`)
	applyButton = regexp.MustCompile(`name="apply" value="([^"]*)"`)
)

// submit opens a page, sends its form with more fields to action, and confirms the plan. It returns "" if the change was
// made, and otherwise the page that says why not.
func (p *browser) submit(from, action string, fields ...string) string {
	p.t.Helper()
	form := url.Values{}
	text := p.send(p.base+from, nil)
	for _, m := range hiddenField.FindAllStringSubmatch(text, -1) {
		form.Set(m[1], html.UnescapeString(m[2]))
	}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	text = p.send(p.base+action, form)
	if m := applyButton.FindStringSubmatch(text); m != nil {
		form.Set("apply", html.UnescapeString(m[1]))
		text = p.send(p.base+action, form)
	}
	return text
}

// apply is submit for a change that must be made.
func (p *browser) apply(from, action string, fields ...string) {
	p.t.Helper()
	if text := p.submit(from, action, fields...); text != "" {
		_, text, _ = strings.Cut(text, "<main")
		p.t.Fatalf("%s: %.2000s", action, text)
	}
}

// explanations reads what a limited client and the audit log say about its work.
func explanations(f *fleet.Fleet, shop, _ tenant.Client) {
	shop.Do(fleet.CreateQuiet + "--name shop_away --constraint node.hostname==w1" + sleeping)
	f.Running("m1", "shop_away", 1)
	away := f.Do("w1", "ps -q --no-trunc --filter name=shop_away")
	shop.Denied("because the container is on the node", "top "+away)
	tenant.Of(f, "m1", "rd").Denied("because the container is on the node", "top "+away)
	tenant.Of(f, "m1", "red").Denied("No such container", "top "+away)

	id := shop.Do("service inspect shop_away --format {{.ID}}")
	shop.Do("service rm " + id)
	f.Prints("m1", "access log", id+" (shop_away): 200")

	for _, image := range []string{"busybox:1", "busybox:2"} {
		r := f.Try("m1", "stack deploy -d --resolve-image never -c", f.File("services: {a: {image: '"+image+"', deploy: {replicas: 0}}}"), "news")
		if r.Exit != 0 || strings.Contains(r.Err, "could not be accessed") {
			f.T.Errorf("a deploy that asks no registry: %s", r.Err)
		}
	}
	if page := page(f, shop.Socket).submit("deploy", "deploy", "name", "shop", "file",
		"services: {a: {image: 'localhost:5999/busybox', secrets: [bank_s]}}\nsecrets: {bank_s: {external: true}}"); !strings.Contains(page, "Not Found") {
		f.T.Errorf("a deploy with a secret of others: %s", page)
	}
}
