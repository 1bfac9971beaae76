package scenarios

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
)

// removeAndReturn removes the stack, and brings it back with its data, values and settings.
func (l *life) removeAndReturn() {
	l.must(anyOf(l, "stack rm shop", "stack rm --detach=false shop"))

	v := l.nextVersion()
	v.migration = anyOf(l, "", byJob, byHook)
	line := l.publish(v)
	if l.oneIn(2) {
		l.stayAway(ruleRevision)
	}

	l.served, l.restarted = map[int]appVersion{}, 0
	if l.repository == nil || l.oneIn(2) {
		l.change(stackChange{line: line, intended: v, mustSucceed: true, stops: true})
		return
	}

	l.must("stack resume shop")
	h := l.awaitHistory("the newest commit", func(h cluster.History) bool { return h.Live().Phase.Serves() })
	l.live, l.served[h.Live().Number] = v, v
}

// stayAway checks that neither a push nor a fault brings a removed stack back.
func (l *life) stayAway(rule string) {
	if l.repository != nil {
		_ = l.Call("m1", "POST", "/skep/stacks/shop/poll", nil, nil) // a purged stack has no webhook
	}
	if l.oneIn(2) {
		l.fault()
	}
	time.Sleep(15 * time.Second)

	if services := l.Do("m1", "service ls --format {{.Name}}"); strings.Contains(services, "shop") {
		l.violates(rule, "the removed stack has the services %s", services)
	}
	if a := visitors.Get(l.Fleet, "m1", l.url()); a.Status != http.StatusNotFound {
		l.violates(rule, "the stack is removed, and a request was %v", a)
	}
}

// purgeAndReturn purges the stack, and creates another of its name, perhaps with the values from the backup.
func (l *life) purgeAndReturn() {
	if l.oneIn(3) {
		l.must("stack rm shop")
	}

	backups := l.backups()
	l.must("stack rm --purge --yes shop")
	l.sealed, l.rows = false, nil

	if l.oneIn(2) {
		l.publish(l.nextVersion())
		l.stayAway(rulePurged)
	}
	l.await(rulePurged, time.Minute, l.findRemains)
	l.checkConfined()

	kept := l.backups()
	if i := slices.IndexFunc(backups, func(id string) bool { return !slices.Contains(kept, id) }); i >= 0 {
		l.violates(rulePurged, "the backup %s is gone", backups[i])
	}

	if l.oneIn(2) {
		l.must("stack restore-values shop")
	} else {
		l.perhapsDiscardDraft()
		l.storeFirstValues()
	}

	l.create()
	if rows := l.Do("m1", "exec shop_db.1 cat /d/rows"); rows != "" {
		l.violates(rulePurged, "the next stack has the rows %q", rows)
	}
}

// routesOfThePast may name a purged stack.
var routesOfThePast = []string{
	"GET /events", "GET /skep/timeline", "GET /skep/alerts", "GET /skep/figures", "GET /skep/usage", "GET /skep/backups", "GET /skep/transfers",
}

// findRemains returns what is left of the stack in its own routes and in every list that the role read gets, or "".
func (l *life) findRemains() string {
	for _, node := range l.nodes {
		api := apiclient.OnSocket(l.Fleet, l.Socket(node))
		for _, pattern := range routesOfReaders(node == "m1") {
			if strings.Contains(pattern, "{") || slices.Contains(routesOfThePast, pattern) {
				continue
			}

			method, path, _ := strings.Cut(pattern, " ")
			if _, text := l.fetch(api.HTTP, method, api.URL+path+searchQueries[pattern]); strings.Contains(text, "shop") {
				return fmt.Sprintf("%s at %s has: %s", pattern, node, excerpt(text, "shop"))
			}
		}
	}

	if in := valuesOf(l.t, l.Fleet, "shop"); !in.IsZero() || in.AgeKey != "" {
		return fmt.Sprintf("it has the values %+v", in)
	}
	if list := l.Do("m1", "stack set shop"); strings.Contains(list, "\n") {
		return "it has the settings:\n" + list
	}
	if h := l.history(); len(h) > 0 {
		return fmt.Sprintf("it has %d revisions", len(h))
	}

	return ""
}

// backups returns the ids of the stored backups of services.
func (l *life) backups() (ids []string) {
	for line := range strings.Lines(l.Do("m1", "backup ls --all --format json")) {
		var b cluster.Backup
		if err := json.Unmarshal([]byte(line), &b); err != nil {
			l.t.Fatal(err)
		}
		if b.Stored() && b.Service != "" {
			ids = append(ids, b.ID)
		}
	}

	return ids
}
