package scenarios

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
)

// socketDelay is the time in which a node confines its sockets.
const socketDelay = 3 * time.Second

func (l *life) seal() {
	l.must("stack seal shop --image busybox --host-name shop.test --host-name *.shop.test")
	time.Sleep(socketDelay)
	l.sealed, l.confined = true, true
}

// toggleSeal seals the stack, perhaps lets the colleague change it, and perhaps removes the seal.
func (l *life) toggleSeal() {
	wasSealed := l.sealed
	if !wasSealed {
		l.seal()
	}

	if l.oneIn(2) {
		v := l.nextVersion()
		l.note("  the colleague deploys")
		l.change(stackChange{line: l.publish(v), socket: l.colleague.Socket, intended: v, mustSucceed: true})
	}
	if !wasSealed && l.oneIn(2) {
		return
	}

	if l.repository != nil { // without a seal, each commit has an admin's rights
		l.must("stack unfollow shop")
	}
	l.must("stack unseal shop")
	l.sealed = false
	l.checkConfined()

	follow := "stack follow --pushers-are-admins shop "
	if l.oneIn(2) {
		l.seal()
		follow = "stack follow shop "
	}
	if l.repository != nil {
		v := l.nextVersion()
		l.publish(v)
		l.change(stackChange{line: follow + l.repository.URL + " --yes", intended: v, mustSucceed: true})
	}
}

// perhapsDiscardDraft begins an application with the name of the stack in the dashboard, which seals it, and discards it.
func (l *life) perhapsDiscardDraft() {
	if !l.oneIn(6) {
		return
	}

	l.note("  a draft is discarded")
	repository := machines.NewRepository(l.t)
	repository.Push(sleeper)

	l.newest++
	b := browser.Dashboard(l.Fleet, "m1", fmt.Sprint("admin", l.newest), "--role admin")
	b.Open("/ui/follow")
	b.Fill("Repository", repository.URL, "Name", "shop")
	b.Press("Read the repository")
	b.Sees("Discard")
	time.Sleep(socketDelay)
	b.Change("Discard", "Its seal", "Discard")

	l.confined = true
	l.checkConfined()
}

// beyondSeal are requests that the role operate allows for a stack, and a seal does not.
var beyondSeal = []struct{ method, path, body string }{
	{"GET", "/plugins", ""},
	{"POST", "/volumes/create", `{"Name": "shop_own", "Labels": {"` + cluster.LabelStack + `": "shop"}}`},
	{"POST", "/services/create", `{"Name": "shop_own", "Labels": {"` + cluster.LabelStack + `": "shop"},
		"TaskTemplate": {"ContainerSpec": {"Image": "skep/whoami"}}, "Mode": {"Replicated": {"Replicas": 0}}}`},
}

// checkConfined checks that the colleague can do nothing beyond the seal, and nothing at all without one.
func (l *life) checkConfined() {
	if !l.confined {
		return
	}

	for _, r := range beyondSeal {
		status, text := l.colleague.Send(r.method, r.path, r.body)
		if status != http.StatusForbidden && !strings.Contains(text, "the stack shop is sealed") {
			l.violates(ruleConfined, "%s %s answers with %d: %s", r.method, r.path, status, text)
		}
	}

	if status, text := l.colleague.Send("GET", "/services", ""); (status == http.StatusOK) != l.sealed {
		l.violates(ruleConfined, "that there is a seal is %t, and the list of services answers with %d: %.200s", l.sealed, status, text)
	}
}

// checkAllowList checks that the site has an allow list if its live version has one.
func (l *life) checkAllowList() {
	labels := l.Do("m1", labelsOfShop)
	if l.live.allowList && !strings.Contains(labels, ownNetworks) {
		l.violates(ruleConfined, "the site has lost its allow list: %s", labels)
	}
}
