package hosts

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
	t.Parallel()
	f := newTenants(t, "m1")
	f.do("m1", "tag busybox:1 localhost:5999/busybox") // a registry that refuses at once
	f.do("m1", "gateway enable --no-acme")
	f.do("m1", "access update --host-name-add shop.test "+f.tenant("m1", "shop").socket)
	for _, way := range []string{"skep", "docker", "dashboard"} {
		t.Run(way, func(t *testing.T) { workAsShop(f.in(t), way) })
	}
	shop := f.tenant("m1", "shop")
	shop.denied("--host-name-add other.test", createQuiet+"--name shop_other --host other.test"+sleeping)

	shop.do("secret create shop_key " + f.file("key"))
	shop.do("stack deploy -q --resolve-image never -c", f.file(shopStack(1, "true")), "shop")
	failing := f.file(shopStack(2, "sh -c 'echo no such table; exit 3'"))
	shop.denied("the pre-update command has failed", "stack deploy -q --resolve-image never -c", failing, "shop")
	if out := shop.do("service logs shop_web-pre-update"); !strings.Contains(out, "no such table") {
		t.Errorf("the log of the failed hook: %q", out)
	}
	f.tenant("m1", "red").denied("no such", "service logs shop_web-pre-update")
	// The container of this service has no label of the stack, and the job of its hook creates volumes.
	f.do("m1", createQuiet+inShop+"--name shop_plain --replicas 0 --mount dst=/v --mount src=shop_new,dst=/n"+sleeping)
	shop.do("service update -q --no-resolve-image --update-monitor 1ms --pre-update true --env-add A=b shop_plain")
	f.eventually("the hook has created the client's volume", func() string { return shop.try("volume inspect shop_new").err })
	t.Run("with an admin", func(t *testing.T) { workWithAdmin(f.in(t)) })
	if out := f.try("m1", "doctor").out; strings.Contains(out, "could not create") {
		t.Errorf("doctor objects to ordinary work:\n%s", out)
	}
}

// workWithAdmin changes a stack that an admin has given more than its client could.
func workWithAdmin(f *fleet) {
	const deploy = "stack deploy -d --resolve-image never -c"
	file := func(version int) string {
		return f.file(fmt.Sprintf(`services:
  app: {image: "busybox:1", command: "sleep %d", secrets: [key], networks: [bank], deploy: {replicas: 0}}
  agent:
    {image: "busybox:1", environment: [B=1, A=2], volumes: [/run/hostonly:/h], deploy: {replicas: 0, resources: {limits: {pids: %[1]d}}}}
secrets: {key: {external: true, name: bank_s}}
networks: {bank: {external: true, name: bank_ov}}
`, version))
	}
	f.do("m1", "access socket --role operate --stack blog --stack wiki "+f.tenant("m1", "blog").socket)
	blog := f.tenant("m1", "blog")
	f.do("m1", deploy, file(10), "blog")
	blog.do("service scale -d blog_agent=0")
	blog.do(deploy, file(20), "blog")
	f.cli = "docker"
	blog.do(deploy, file(30), "blog")
	f.cli = "skep"
	f.do("m1", "stack rollback -d blog 2")
	blog.denied(needsAdmin, "stack rm blog")
	blog.do("service inspect blog_app")
	blog.do("volume create wiki_pages")

	// Only the node can tell that the templated name is a host path.
	f.do("m1", hostVolume+"blog_1")
	blog.do(createQuiet + "--name blog_files --mount src=blog_{{.Task.Slot}},dst=/f" + sleeping)
	f.prints("m1", "service ps --no-trunc blog_files", "--host-path-add /run/hostonly")
	f.do("m1", "access update --host-path-add /run/hostonly "+blog.socket)
	blog.do("service update -q --no-resolve-image --update-monitor 1ms --force blog_files")

	red := f.tenant("m1", "red")
	data := f.file("x")
	redFile := func(seconds int, labels string) string {
		return f.file(fmt.Sprintf("services:\n  db: {image: 'busybox:1', command: sleep %d, stop_grace_period: 0s, volumes: ['data:/d'], secrets: [s], "+
			"deploy: {labels: [%s]}}\nvolumes: {data: {}}\nsecrets: {s: {file: %s, labels: [%[2]s]}}\n", seconds, labels, data))
	}
	red.do("stack deploy -q --resolve-image never -c", redFile(1000, ""), "red")
	red.do("volume inspect red_data")
	if out := red.do(deploy, redFile(1000, ""), "red"); strings.Contains(out, "Updating") {
		f.t.Errorf("the same file changes the stack of a client of labels:\n%s", out)
	}
	f.refused(1, "the label team=red in the file", "m1", deploy, redFile(1000, ""), "red")
	f.do("m1", deploy, redFile(2000, "team=red"), "red")
	red.do(deploy, redFile(3000, ""), "red")
	f.do("m1", "access update --stack-add red "+red.socket)
	red.do("stack deploy -q --resolve-image never -c", redFile(4000, ""), "red")
	f.tenant("m1", "rd").denied("needs the role operate", "stack history red")
	blog.do("create --name wiki-web-1 --label com.docker.compose.project=wiki busybox:1")
	red.denied("may not use the volume", createQuiet+"--name guest --label com.docker.stack.namespace=red --mount src=bank_pg,dst=/d"+sleeping)
}

func workAsShop(f *fleet, way string) {
	if way == "docker" {
		f.cli = way
	}
	shop := f.tenant("m1", "shop")
	deploy := func(version int) {
		shop.do("stack deploy -d --resolve-image never -c", f.file(shopStack(version, "ls /data")), "shop")
	}
	rollback, remove := func() { shop.do("stack rollback -d shop") }, func() { shop.do("stack rm shop") }
	switch way {
	case "docker":
		rollback = func() { shop.do("service rollback -d shop_web") }
	case "dashboard":
		page := f.page(shop.socket)
		deploy = func(version int) {
			if version == 1 {
				page.apply("deploy", "deploy", "name", "shop", "file", shopStack(1, "ls /data"))
			} else {
				page.apply("stacks/shop/file", "stacks/shop/deploy", "file", shopStack(version, "ls /data"))
			}
		}
		rollback = func() { page.apply("stacks/shop/history", "stacks/shop/rollback", "revision", "1") }
		remove = func() { page.apply("stacks/shop", "stacks/shop/remove") }
	}
	serves := func(version int) {
		f.t.Helper()
		f.eventually(fmt.Sprint("the shop serves version ", version), func() string {
			r := f.exec(nil, "curl", "-sm2", "-H", "Host: shop.test", "http://"+f.ip("m1")+"/")
			state := shop.do("service inspect shop_web --format", "{{with .UpdateStatus}}{{.State}}{{else}}completed{{end}}")
			if r.out != fmt.Sprintf("v%d\n", version) || !strings.HasSuffix(state, "completed") {
				return fmt.Sprint(r.out, state, f.tasks("m1", "shop_web"))
			}
			return ""
		})
	}
	shop.do("secret create shop_key " + f.file("key for "+way))
	deploy(1)
	serves(1)
	deploy(2)
	serves(2)
	rollback()
	serves(1)
	shop.do("service update -d --no-resolve-image --force shop_report")
	f.eventually("the job reads the volume", func() string {
		if r := shop.try("service logs --raw shop_report"); !strings.Contains(r.out, "key for "+way) {
			return r.out + r.err + "."
		}
		return ""
	})
	if way == "skep" {
		if out := shop.do("stack deploy -d --resolve-image never -c", f.file(shopStack(1, "ls /data")), "shop"); strings.Contains(out, "Updating") {
			f.t.Errorf("the same file changes the stack:\n%s", out)
		}
	}
	remove()
	f.eventually("the client removes its volume, and the network is gone", func() string {
		return shop.try("volume rm -f shop_data").err + f.do("m1", "network ls -q --filter name=shop_default")
	})
	if left := f.do("m1", "service ls -q --filter name=shop") + f.do("m1", "secret ls -q --filter name=shop"); left != "" {
		f.t.Errorf("left of the stack: %s", left)
	}
}

// browser runs no scripts, and has the dashboard open.
type browser struct {
	t    *testing.T
	http *http.Client
	base string // ends with /ui/
}

// page starts a dashboard for the client of a socket.
func (f *fleet) page(socket string) *browser {
	jar, _ := cookiejar.New(nil)
	link := f.dashboard(append(f.env, "DOCKER_HOST=unix://"+socket)...)
	at, err := url.Parse(link)
	if err != nil {
		f.t.Fatal(err)
	}
	p := &browser{f.t, &http.Client{Jar: jar, Timeout: cmdTimeout}, "http://" + at.Host + "/ui/"}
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
func explanations(f *fleet, shop, _ tenant) {
	shop.do(createQuiet + "--name shop_away --constraint node.hostname==w1" + sleeping)
	f.running("m1", "shop_away", 1)
	away := f.do("w1", "ps -q --no-trunc --filter name=shop_away")
	shop.denied("because the container is on the node", "top "+away)
	f.tenant("m1", "rd").denied("because the container is on the node", "top "+away)
	f.tenant("m1", "red").denied("No such container", "top "+away)

	id := shop.do("service inspect shop_away --format {{.ID}}")
	shop.do("service rm " + id)
	f.prints("m1", "access log", id+" (shop_away): 200")

	for _, image := range []string{"busybox:1", "busybox:2"} {
		r := f.try("m1", "stack deploy -d --resolve-image never -c", f.file("services: {a: {image: '"+image+"', deploy: {replicas: 0}}}"), "news")
		if r.exit != 0 || strings.Contains(r.err, "could not be accessed") {
			f.t.Errorf("a deploy that asks no registry: %s", r.err)
		}
	}
	if page := f.page(shop.socket).submit("deploy", "deploy", "name", "shop", "file",
		"services: {a: {image: 'localhost:5999/busybox', secrets: [bank_s]}}\nsecrets: {bank_s: {external: true}}"); !strings.Contains(page, "Not Found") {
		f.t.Errorf("a deploy with a secret of others: %s", page)
	}
}
