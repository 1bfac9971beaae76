package scenarios

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/client/dashboard"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
)

// Each value has valueMarker. Tasks, hooks and health checks print outputMarker, and the site has it in its pages.
const valueMarker, outputMarker = "value-marker", "output-marker"

// wantNoMarker fails the fifth rule if a text has one of the markers, also in base64.
func (l *life) wantNoMarker(what, text string, markers ...string) {
	l.t.Helper()
	for _, marker := range markers {
		forms := []string{marker}
		for start := range 3 { // its encoding depends on its offset
			forms = append(forms, base64.StdEncoding.EncodeToString([]byte(marker[start:start+9])))
		}

		for _, form := range forms {
			if strings.Contains(text, form) {
				l.violates(ruleMarkers, "%s has %s: %s", what, marker, excerpt(text, form))
			}
		}
	}
}

// excerpt returns the surroundings of a part of a text.
func excerpt(text, part string) string {
	at := strings.Index(text, part)
	return text[max(0, at-300):min(len(text), at+100)]
}

// checkMessages searches all that the receiver has got.
func (l *life) checkMessages() {
	for _, call := range l.inbox.Calls("plain") {
		l.wantNoMarker("the message "+call.String(), fmt.Sprint(call.Header, call.Body), valueMarker, outputMarker)
	}
}

// markerSearch has the clients with the role read.
type markerSearch struct {
	sockets map[string]*apiclient.Client // by their nodes
	browser *browser.Browser
}

// searchSettledStack searches all routes and pages, and checks that this search could have found something.
func (l *life) searchSettledStack() {
	contains(l.t, l.Do("m1", "service inspect shop_web"), valueMarker)
	contains(l.t, l.Do("m1", "service logs shop_web"), outputMarker)

	for pattern, status := range l.searchRoutesAndPages() {
		isDeniedPage := status == http.StatusForbidden && strings.HasPrefix(pattern, "GET "+dashboard.Path)
		if status != http.StatusOK && !isDeniedPage && !slices.Contains(withoutAnswer, pattern) {
			l.t.Errorf("the search for markers gets no answer from %s, but status %d: add to searchQueries or life.objects", pattern, status)
		}
	}
}

// withoutAnswer has the routes and pages that may have nothing to show in a life. They are searched nevertheless.
var withoutAnswer = []string{
	// These are not simulated.
	"GET /containers/{id}/top", "GET /containers/{id}/stats", "GET /containers/{id}/changes", "GET /system/df",
	"GET /images/{name...}/history", "GET /images/{name...}/attestations", "GET /plugins", "GET /plugins/{name...}/json",
	// A life has no local CA, no provider and no service with a login, and only some have a scheduled job or a secret.
	"GET /skep/gateway/ca", "GET /skep/jobs/{id}", "GET /secrets/{id}",
	"GET /ui/sign-in/provider", "GET /ui/sign-in/callback", "GET /ui/sign-in/service", "GET /ui/sign-in/service/provider",
	// These are WebSockets, and files of the program.
	"GET /ui/tasks/{task}/shell", "GET /ui/containers/{container}/shell", "GET /ui/static/{version}/{file}",
}

// searchQueries has the queries with which routes show the most, and end.
var searchQueries = map[string]string{
	"GET /events":                       "?since=1&until=0",
	"GET /containers/json":              "?all=1",
	"GET /containers/{id}/stats":        "?stream=0",
	"GET /services":                     "?status=1",
	"GET /networks/{id}":                "?verbose=1",
	"GET /skep/stacks/{name}/revisions": "?from=1",
	"GET /ui/services/{id}":             "?values=1",
	"GET /ui/backups":                   "?all=1",
	"GET /ui/search":                    "?q=shop",
	"GET /ui/figures":                   "?stack=shop",
	"GET /ui/logs":                      "?stack=shop",
	"GET /ui/logs/download":             "?stack=shop",
}

// routesOfReaders returns the patterns of the routes that the role read may call. Unless all is set, it returns only those
// about the containers and volumes of a node.
func routesOfReaders(all bool) (patterns []string) {
	for pattern, right := range access.Rights() {
		_, path, _ := strings.Cut(pattern, " ")
		ofNode := slices.Contains([]string{"containers", "volumes", "events", "system"}, strings.Split(path, "/")[1])
		mayCall := cluster.RoleRead.Includes(right.Role)

		if mayCall && (all || ofNode) {
			patterns = append(patterns, pattern)
		}
	}
	slices.Sort(patterns)

	return patterns
}

// searchRoutesAndPages searches all that the role read gets. It returns the lowest status of each pattern, or 0 if there
// was no object to ask for.
func (l *life) searchRoutesAndPages() map[string]int {
	l.note("  all routes and pages are searched")
	l.signInReaders()
	statuses := map[string]int{}

	search := func(client *http.Client, base, pattern string, objects map[string][]string) {
		method, path, _ := strings.Cut(pattern, " ")
		statuses[pattern] += 0

		for _, target := range l.fill(path, objects) {
			status, text := l.fetch(client, method, base+target+searchQueries[pattern])
			l.wantNoMarker(method+" "+target, text, valueMarker, outputMarker)
			statuses[pattern] = min(cmp.Or(statuses[pattern], status), status)
		}
	}

	for node, api := range l.search.sockets {
		objects := l.objects(node)
		for _, pattern := range routesOfReaders(node == "m1") {
			search(api.HTTP, api.URL, pattern, objects)
		}

		for _, pattern := range dashboard.Patterns() {
			if node == "m1" && strings.HasPrefix(pattern, "GET ") {
				search(l.search.browser.Client, "https://"+l.search.browser.URL.Host, pattern, objects)
			}
		}
	}

	return statuses
}

func (l *life) signInReaders() {
	if l.search != nil {
		return
	}

	l.search = &markerSearch{map[string]*apiclient.Client{}, browser.Dashboard(l.Fleet, "m1", "reader", "--role read")}
	for _, node := range slices.Compact([]string{"m1", l.dataNode()}) {
		socket := tenant.Of(l.Fleet, node, "reader").Socket
		l.Do(node, "access socket --role read "+socket)
		l.search.sockets[node] = apiclient.OnSocket(l.Fleet, socket)
	}
}

// fetch returns the status of an answer, and its headers and body. Of a stream it returns the first seconds.
func (l *life) fetch(client *http.Client, method, url string) (status int, text string) {
	ctx, cancel := context.WithTimeout(l.t.Context(), 20*time.Second)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		l.t.Fatal(err)
	}
	answer, err := client.Do(request)
	if err != nil {
		return http.StatusBadGateway, err.Error()
	}
	defer answer.Body.Close()

	defer time.AfterFunc(time.Second, cancel).Stop()
	body, _ := io.ReadAll(answer.Body) // a stream ends with an error

	return answer.StatusCode, fmt.Sprint(answer.Header, string(body))
}

// pathParameter matches a parameter of a pattern, with the segment before it.
var pathParameter = regexp.MustCompile(`([^/]+)/\{[^}]+\}`)

// fill returns the paths of a pattern for all objects. It ends the test if it does not know their kind.
func (l *life) fill(pattern string, objects map[string][]string) (paths []string) {
	pattern = strings.TrimSuffix(pattern, "{$}")
	match := pathParameter.FindStringSubmatch(pattern)
	if match == nil {
		return []string{pattern}
	}

	kind := match[1]
	if _, known := objects[kind]; !known {
		l.t.Fatalf("the search for markers cannot fill in %s: add %q to life.objects", pattern, kind)
	}

	for _, id := range objects[kind] {
		paths = append(paths, l.fill(strings.Replace(pattern, match[0], kind+"/"+id, 1), objects)...)
	}

	return paths
}

// objects returns the parameters of paths at a node, by the segment before them. Of tasks and containers it returns one
// for each service and state, since their lists have all.
func (l *life) objects(node string) map[string][]string {
	ids := func(list string) []string { return strings.Fields(l.Do("m1", list)) }
	all := map[string][]string{"containers": nil, "volumes": strings.Fields(l.Do(node, "volume ls -q"))}

	var containers []container.Summary
	if err := l.Call(node, "GET", "/containers/json?all=1", nil, &containers); err != nil {
		l.t.Fatal(err)
	}

	seen := map[string]bool{}
	for _, c := range containers {
		if kind := c.Labels["com.docker.swarm.service.name"] + string(c.State); !seen[kind] {
			all["containers"], seen[kind] = append(all["containers"], c.ID), true
		}
	}
	if node != "m1" {
		return all
	}

	var tasks []swarm.Task
	if err := l.Call("m1", "GET", "/tasks"+ofShop, nil, &tasks); err != nil {
		l.t.Fatal(err)
	}
	for _, t := range tasks {
		if kind := t.ServiceID + string(t.Status.State); !seen[kind] {
			all["tasks"], seen[kind] = append(all["tasks"], t.ID), true
		}
	}

	all["services"], all["jobs"] = ids("service ls -q"), ids("service ls -q")
	all["secrets"], all["configs"], all["networks"] = ids("secret ls -q"), ids("config ls -q"), []string{"shop_default"}
	all["stacks"], all["runs"], all["nodes"] = []string{"shop"}, []string{strconv.Itoa(l.history().Newest().Number)}, ids("node ls -q")
	all["images"], all["plugins"], all["static"] = []string{fmt.Sprint("busybox:v", l.live.number)}, nil, nil
	all["configs"] = append(all["configs"], l.history().Live().ConfigID)

	return all
}
