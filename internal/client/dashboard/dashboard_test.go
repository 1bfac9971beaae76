package dashboard

import (
	"bufio"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

func contains(t *testing.T, text string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(text, w) {
			t.Errorf("no %q in\n%s", w, text)
		}
	}
}

// TestTheListSaysWhatIsWrong: nodes that are down, the manager's checks, and why tasks wait.
func TestTheListSaysWhatIsWrong(t *testing.T) {
	b := open(t, swarmOfTwo())
	code, page := b.get("/ui/services")
	if code != http.StatusOK {
		t.Fatalf("status %d", code)
	}
	contains(t, page, "1 service needs attention", "Node worker1 is down", "heartbeat failure", "1/2", `href="http://192.0.2.1:8080"`)
	contains(t, page, "no suitable node (&lt;b&gt;rack&lt;/b&gt; is full)") // text stays text
}

// TestEveryPageOpens: each section of the menu and each page of an object.
func TestEveryPageOpens(t *testing.T) {
	d := swarmOfTwo()
	d.set("/tasks/t1", `{"ID":"t1","ServiceID":"s1","NodeID":"n1","Slot":1,"DesiredState":"running","Status":{"State":"running","ContainerStatus":{"ContainerID":"c1"}}}`)
	d.set("/containers/json", `[{"Id":"c1","Names":["/web"],"State":"running"}]`)
	d.set("/containers/c1/json", `{"Id":"c1","Name":"/web","State":{"Status":"running","Running":true},"Config":{"Image":"nginx"}}`)
	d.set("/images/json", `[{"Id":"sha256:0123456789abcdef","RepoTags":["nginx:1"],"Size":1048576}]`)
	d.set("/volumes", `{"Volumes":[{"Name":"data","Driver":"local","Scope":"local"}]}`)
	b := open(t, d)
	paths := []string{
		"services/s1", "services/s1/logs", "services/s1/settings", "stacks/shop", "stacks/shop/file", "stacks/shop/releases", "deploy", "nodes/n1",
		"tasks/t1", "tasks/t1/logs", "tasks/t1/terminal", "containers/c1/logs", "containers/c1/terminal", "search?q=web",
		"stacks/shop/logs", "stacks/shop/settings", "stacks/shop/values", "stacks/shop/backups", "https", "follow",
	}
	for _, s := range slices.Concat(menu, engineMenu) {
		if s.Name != "events" { // which waits for the end of the daemon's answer
			paths = append(paths, s.Name)
		}
	}
	for _, path := range paths {
		code, page := b.get("/ui/" + path)
		if code != http.StatusOK {
			t.Errorf("%s: status %d\n%s", path, code, page)
		}
		if strings.Contains(page, "hunter2") || strings.Contains(page, "aHVudGVyMg") || strings.Contains(page, "SWMTKN") {
			t.Errorf("%s shows a secret value", path)
		}
	}
	if code, _ := b.get("/ui/nosuch"); code != http.StatusNotFound {
		t.Errorf("a page that does not exist: status %d", code)
	}
}

func TestTheStartPageListsTheApplications(t *testing.T) {
	b := open(t, swarmOfTwo())
	b.CheckRedirect = nil
	_, page := b.get("/ui/")
	contains(t, page, "<h1>Stacks")
}

var stamp = regexp.MustCompile(`name="apply" value="(\w+)"`)

// TestAChangeIsShownBeforeItIsMade: only what the user has seen reaches the swarm.
func TestAChangeIsShownBeforeItIsMade(t *testing.T) {
	d := swarmOfTwo()
	b := open(t, d)
	b.get("/ui/services/s1")
	form := url.Values{"replicas": {"5"}}
	_, plan := b.send("/ui/services/s1/scale", form)
	contains(t, plan, "Scale shop_web", "skep service scale shop_web=5", "<del>2</del>", "<ins>5</ins>")
	if got := d.changed(); len(got) > 0 {
		t.Fatalf("the change was applied before confirmation: %q", got)
	}
	found := stamp.FindStringSubmatch(plan)
	if found == nil {
		t.Fatalf("no button in\n%s", plan)
	}
	form.Set("apply", found[1])
	d.set("/services/s1", strings.Replace(web, `"Replicas":2`, `"Replicas":3`, 1))
	_, again := b.send("/ui/services/s1/scale", form)
	contains(t, again, "This has changed in the meantime", "<del>3</del>")
	if got := d.changed(); len(got) > 0 {
		t.Fatalf("a change other than the confirmed one was applied: %q", got)
	}
	form.Set("apply", stamp.FindStringSubmatch(again)[1])
	if code, said := b.send("/ui/services/s1/scale", form); code != http.StatusOK || !strings.Contains(said, "scaled to 5") {
		t.Errorf("status %d: %s", code, said)
	}
	if got := d.changed(); len(got) != 1 || spec(t, got[0]).Mode.Replicated.Replicas != 5 {
		t.Errorf("updates sent = %q, want one with 5 replicas", got)
	}
}

// TestHiddenValuesStay: the form of a service has no passwords, and sending it back keeps them.
func TestHiddenValuesStay(t *testing.T) {
	d := swarmOfTwo()
	b := open(t, d)
	_, page := b.get("/ui/services/s1/settings")
	contains(t, page, "DB_PASSWORD=(hidden)")
	form := filled(page, "image", "nginx:2", "env", "COLOUR=blue\r\nDB_PASSWORD=(hidden)\r\n")
	_, plan := b.send("/ui/services/s1/update", form)
	contains(t, plan, "skep service update --image nginx:2 --env-add COLOUR=blue shop_web")
	form.Set("apply", stamp.FindStringSubmatch(plan)[1])
	b.send("/ui/services/s1/update", form)
	got := d.changed()
	if len(got) != 1 {
		t.Fatalf("updates sent = %q, want one", got)
	}
	if c := spec(t, got[0]).TaskTemplate.ContainerSpec; c.Image != "nginx:2" || !slices.Equal(c.Env, []string{"COLOUR=blue", "DB_PASSWORD=hunter2"}) {
		t.Errorf("container spec sent = %+v, want the new image and the hidden values unchanged", c)
	}
}

// TestOnlyOurPagesChangeTheSwarm: a form needs the token of the browser, and no other site may send
// one.
func TestOnlyOurPagesChangeTheSwarm(t *testing.T) {
	d := swarmOfTwo()
	b := open(t, d)
	b.get("/ui/services")
	if code, _ := b.send("/ui/services/s1/restart", url.Values{fieldToken: {"guessed"}}); code != http.StatusForbidden {
		t.Errorf("a wrong token: status %d", code)
	}
	token := b.Jar.(jar)[cookieToken].Value
	req, _ := http.NewRequest(http.MethodPost, b.url+"/ui/nodes-join", strings.NewReader(url.Values{fieldToken: {token}}.Encode()))
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Origin", "http://other.example")
	if code, text := b.read(b.Do(req)); code != http.StatusForbidden || strings.Contains(text, "SWMTKN") {
		t.Errorf("another site: status %d\n%s", code, text)
	}
	if _, text := b.send("/ui/nodes-join", url.Values{}); !strings.Contains(text, "skep swarm join --token SWMTKN-w 192.0.2.1:2377") {
		t.Errorf("our page: %s", text)
	}
}

// TestAnOpenPageFollowsTheSwarm: it is sent again after an event, and not if nothing differs.
func TestAnOpenPageFollowsTheSwarm(t *testing.T) {
	d := swarmOfTwo()
	b := open(t, d)
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, b.url+"/ui/nodes", nil)
	req.Header.Set("Accept", "text/event-stream")
	r, err := b.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	lines := bufio.NewScanner(r.Body)
	next := func() string {
		for lines.Scan() {
			if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				return data
			}
		}
		t.Fatal("the stream has ended")
		return ""
	}
	contains(t, next(), "worker1")
	d.set("/nodes", `[{"ID":"n3","Description":{"Hostname":"worker9"},"Spec":{"Role":"worker","Availability":"active"},"Status":{"State":"ready"}}]`)
	d.events <- `{"Type":"node","Action":"create","Actor":{"ID":"n3"}}`
	contains(t, next(), "worker9")
}

// TestALinkSignsInOnce: the port on localhost is open to all users of the computer.
func TestALinkSignsInOnce(t *testing.T) {
	u := newUser(0, nil)
	u.page = New(Config{Authenticate: u.authenticate})
	b := browse(t, u)
	u.port = b.port()
	link := strings.TrimPrefix(u.link(), b.url)
	if code, _ := b.get("/ui/deploy"); code != http.StatusUnauthorized {
		t.Errorf("without a session: status %d", code)
	}
	if code, _ := b.get(link); code != http.StatusSeeOther {
		t.Errorf("the link: status %d", code)
	}
	if _, err := u.authenticate(&http.Request{Header: http.Header{"Cookie": {u.cookie() + "=" + u.session}}}); err != nil {
		t.Error(err)
	}
	clear(b.Jar.(jar))
	if code, _ := b.get(link); code != http.StatusUnauthorized {
		t.Errorf("the link again: status %d", code)
	}
	req, _ := http.NewRequest(http.MethodGet, b.url+link, nil)
	req.Host = "other.example"
	if code, _ := b.read(b.Do(req)); code != http.StatusMisdirectedRequest {
		t.Errorf("by another name: status %d", code)
	}
}

func (b *browser) port() int {
	u, _ := url.Parse(b.url)
	n := 0
	for _, r := range u.Port() {
		n = n*10 + int(r-'0')
	}
	return n
}

func TestPlain(t *testing.T) {
	for in, want := range map[string]string{
		"\x1b[31mred\x1b[0m": "red", "a\tb\r": "a\tb", "\x1b]0;title\x07x": "x", strings.Repeat("ä", maxText): strings.Repeat("ä", maxText/2) + "…",
	} {
		if got := plain(in); got != want {
			t.Errorf("plain(%.40q) = %.40q", in, got)
		}
	}
}

func TestPorts(t *testing.T) {
	for line, flags := range map[string]string{
		"8080:80": "--publish-add 8080:80/tcp", "53:53/udp": "--publish-add 53:53/udp", "80": "--publish-add 80/tcp",
		"443:443 host": "--publish-add mode=host,target=443,published=443,protocol=tcp", "": "", "http": "error", "99999:80": "error",
	} {
		v := &visit{Request: &http.Request{PostForm: url.Values{"ports": {line}}}}
		got, err := applyPorts(v, &swarm.EndpointSpec{})
		if text := strings.Join(got, " "); err == nil && text != flags || err != nil && flags != "error" {
			t.Errorf("%q: %q, %v", line, text, err)
		}
	}
}

// TestUnknownUsageStaysUnknown: a sum is only unknown where no part is known.
func TestUnknownUsageStaysUnknown(t *testing.T) {
	one, two := 1.0, 2.0
	sum := add([]*float64{nil, &one, &one}, []*float64{nil, nil, &two, &two})
	if len(sum) != 4 || sum[0] != nil || *sum[1] != 1 || *sum[2] != 3 || *sum[3] != 2 || one != 1 {
		t.Errorf("%v", sum)
	}
}

func TestALongListIsShownInPart(t *testing.T) {
	d := swarmOfTwo()
	var all []string
	for i := range 1000 {
		one := strings.NewReplacer(`"s1"`, fmt.Sprintf(`"s%d"`, i), "shop_web", fmt.Sprintf("shop_web%d", i))
		all = append(all, one.Replace(strings.Replace(web, `"RunningTasks":1,"DesiredTasks":2`, `"RunningTasks":10,"DesiredTasks":10`, 1)))
	}
	d.set("/services", "["+strings.Join(all, ",")+"]")
	d.set(pathProblemList, "[]")
	page := open(t, d)
	for path, last := range map[string]bool{"/ui/services": false, "/ui/services?all=1": true, "/ui/services?q=web99": true} {
		_, text := page.get(path)
		if strings.Contains(text, "web999") != last || strings.Contains(text, "800 more") == last {
			t.Errorf("%s: want the last service: %v", path, last)
		}
	}
}

func TestAServiceShowsWhatTheSwarmDoesForIt(t *testing.T) {
	d := swarmOfTwo()
	labelled := strings.Replace(web, `"Labels":{`, `"Labels":{"skep.http.host":"shop.test","skep.scale":"0..4","skep.scale.cpu":"70%","skep.follow":"true","skep.hook.pre-update":"migrate <all>",`, 1)
	d.answers["/services"], d.answers["/services/s1"] = "["+labelled+"]", labelled
	d.answers["/skep/gateway"] = `{"Enabled":true,"Services":[{"ID":"s1","URLs":[{"URL":"https://shop.test","Certificate":{"Error":"no DNS record"}}],"Problems":["label a: unknown"]}]}`
	_, page := open(t, d).get("/ui/services/s1")
	contains(t, page, `href="https://shop.test"`, "no certificate yet: no DNS record", "label a: unknown", "0..4 tasks, at 70% CPU", "checked every 5 min", "migrate &lt;all&gt;")
	if strings.Contains(page, "/scale") {
		t.Error("the page offers to scale a service whose number of replicas follows the load")
	}
}

func TestAScheduledJobDoesNotRunBeforeItsFirstTime(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/services"] = `[{"ID":"j","Spec":{"Name":"backup","Mode":{"ReplicatedJob":{"TotalCompletions":1}}},"JobStatus":{},"ServiceStatus":{"DesiredTasks":1}}]`
	_, page := open(t, d).get("/ui/services")
	contains(t, page, "has not run yet")
}

func TestTheValuesOfVariablesAreHiddenUntilAskedFor(t *testing.T) {
	d := swarmOfTwo()
	d.setWeb("COLOUR=green", "DATABASE_URL=postgres://u:swordfish@db/x")
	b := open(t, d)
	_, page := b.get("/ui/services/s1/settings")
	contains(t, page, "DATABASE_URL=(hidden)", "environment.DATABASE_URL")
	omits(t, page, "swordfish")
	_, plan := b.send("/ui/services/s1/update", url.Values{"env": {"DATABASE_URL=sqlite"}})
	contains(t, plan, "<del>(hidden)</del>", "<ins>(hidden)</ins>")
	omits(t, plan, "swordfish", "postgres")
	_, page = b.get("/ui/services/s1/settings?values=1")
	contains(t, page, "DATABASE_URL=postgres://u:swordfish@db/x", ">hunter2<")
}

func TestACrashingServiceShowsItsLastLines(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/tasks"] = `[{"ID":"t1","ServiceID":"s1","Slot":1,"DesiredState":"shutdown","Spec":{"ContainerSpec":{"TTY":true}},
		"Status":{"State":"failed","Err":"non-zero exit (3)","ContainerStatus":{"ContainerID":"c1"}}}]`
	d.answers[pathProblemList] = `[{"Kind":"replicas","ServiceID":"s1","Severity":"error","Reason":"non-zero exit (3)"}]`
	d.answers["/tasks/t1/logs"] = "starting\r\n\x1b[31mno <database>\x1b[0m\r\n"
	b := open(t, d)
	for _, path := range []string{"/ui/services", "/ui/services/s1"} {
		contains(t, b.await(path, "starting\nno &lt;database&gt;<"), "non-zero exit (3)")
	}
}

func TestAnOldFailureDoesNotExplainAProblem(t *testing.T) {
	now := time.Now()
	task := func(state swarm.TaskState, age time.Duration) swarm.Task {
		status := swarm.TaskStatus{State: state, Timestamp: now.Add(-age), ContainerStatus: &swarm.ContainerStatus{ContainerID: "c"}}
		return swarm.Task{Meta: swarm.Meta{CreatedAt: now.Add(-age)}, Status: status}
	}
	for age, want := range map[time.Duration]bool{time.Minute: true, time.Hour: false} {
		if got := lastFailed([]swarm.Task{task(swarm.TaskStateFailed, age), task(swarm.TaskStateRunning, 0)}, now); (got != nil) != want {
			t.Errorf("a failure %v before a task that runs: got %v", age, got)
		}
	}
}

func TestAnAcknowledgedWarningReturnsWhenItChanges(t *testing.T) {
	d := swarmOfTwo()
	const problems = `[{"NodeID":"n2","Severity":"error","Title":"Node worker1 is down"},{"Severity":"warning","Reason":"%s manager is left"}]`
	d.answers[pathProblemList] = fmt.Sprintf(problems, "1")
	b := open(t, d)
	keys := regexp.MustCompile(`data-acknowledge="(\w+)"`).FindAllStringSubmatch(b.await("/ui/services", "3 problems"), -1)
	if len(keys) != 2 {
		t.Fatalf("%d problems can be acknowledged, want the two warnings but not the node that is down", len(keys))
	}
	b.Jar.(jar)[cookieAcknowledged] = &http.Cookie{Name: cookieAcknowledged, Value: keys[0][1] + "." + keys[1][1]}
	_, page := b.get("/ui/services")
	contains(t, page, ">1 problem<", "2 acknowledged warnings")
	d.set(pathProblemList, fmt.Sprintf(problems, "no"))
	b.renew()
	_, page = b.get("/ui/services")
	contains(t, page, "2 problems", "1 acknowledged warning")
}

func TestAGraphBeginsWithItsFirstValue(t *testing.T) {
	d := swarmOfTwo()
	values := "[" + strings.Repeat("null,", 350) + "1,2,3,4,5,6,7,8,9,10]"
	d.answers[pathUsage] = `{"From":"2026-01-01T00:00:00Z","Step":10,"Tasks":[{"ID":"t1","CPU":` + values + `,"Memory":` + values + `}]}`
	_, answer := open(t, d).get("/ui/usage?service=s1")
	contains(t, answer, `"from":"2026-01-01T00:58:20Z"`, `"cpu":[1,2,`, `"memory":[1,2,`)
}

func TestSizesHaveThreeDigits(t *testing.T) {
	for n, want := range map[int64]string{0: "0 B", 1000 << 20: "0.977 GiB", 19084083: "18.2 MiB", math.MaxInt64: "8 EiB"} {
		if got := bytesText(n); got != want {
			t.Errorf("bytesText(%d) = %q, want %q", n, got, want)
		}
	}
}
