package proxy

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

// plainMaintenancePage is the page of a stack that has none of its own.
const plainMaintenancePage = `<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Down for maintenance</title>
<style>
html { color-scheme: light dark; font-family: system-ui, sans-serif; }
body { margin: 20vh 1em; text-align: center; }
</style>
<h1>Down for maintenance</h1>
<p>Please try again in a few minutes.</p>
</html>
`

// maintenancePolicy lets a page have styles, images, fonts and links. It runs no script, sends no form, and does not have
// the origin of its site.
const maintenancePolicy = "sandbox allow-popups allow-popups-to-escape-sandbox; default-src 'none'; " +
	"style-src 'unsafe-inline' https:; img-src data: https:; font-src data: https:"

// maintenance is the state of a service from one change of its feed.Maintenance to the next.
type maintenance struct {
	feed.Maintenance
	// streams ends when the service is in maintenance, since streams would keep visitors at its tasks.
	streams    context.Context
	endStreams context.CancelFunc
}

// setMaintenance applies the maintenance in the spec, and reports whether it has changed.
func (s *service) setMaintenance() bool {
	old := s.maintenance.Load()
	if old != nil && old.Maintenance == s.spec.Maintenance {
		return false
	}

	next := &maintenance{Maintenance: s.spec.Maintenance}
	next.streams, next.endStreams = context.WithCancel(context.Background())
	s.maintenance.Store(next)

	if old != nil {
		old.endStreams()
	}
	if next.On {
		next.endStreams()
		s.tally.ForgetBroken() // no request could show that they were repaired
	}

	return true
}

// maintenanceOf returns the maintenance of a router's service or else that of one of its targets. It returns nil if none
// of them is in maintenance.
func maintenanceOf(r *router) *maintenance {
	if m := r.service.maintenance.Load(); m.On {
		return m
	}

	for _, p := range r.pools {
		if m := p.service.maintenance.Load(); m.On {
			return m
		}
	}

	return nil
}

// firstForwardAuth returns the index of the first step of a route that asks another server, or else the number of its steps.
func firstForwardAuth(limits []route.Middleware, r *route.Route) int {
	all := slices.Concat(limits, r.Middlewares)
	for i, m := range all {
		if _, is := m.(*route.ForwardAuth); is {
			return i
		}
	}

	return len(all)
}

// serveMaintenance answers a request whose router is in maintenance. The middlewares still apply, so a private site shows
// its page only to its users. The server of a forwardauth may be down with the stack, so it is not asked, and all
// clients of such a route get the plain page.
func (r *router) serveMaintenance(x *exchange) {
	x.maintenance = true

	for _, step := range r.steps[:r.firstAuth] {
		if step(x); x.status != 0 {
			return
		}
	}

	if r.firstAuth < len(r.steps) {
		x.sendMaintenancePage("")
		return
	}

	x.sendMaintenancePage(r.maintenance.Page)
}

// sendMaintenancePage answers with status 503. If page is empty, it sends the plain one.
func (x *exchange) sendMaintenancePage(page string) {
	page = cmp.Or(page, plainMaintenancePage)
	x.maintenance = true

	// The first edit runs last, so that no middleware replaces these headers.
	x.edits = slices.Insert(x.edits, 0, func(_ *exchange, h http.Header) {
		h.Set("Content-Type", "text/html; charset=utf-8")
		h.Set("Content-Length", strconv.Itoa(len(page)))
		h.Set("Content-Security-Policy", maintenancePolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cache-Control", "no-store")
		h.Set("Retry-After", "60")
		if x.check {
			h.Set(feed.RefusedHeader, "1")
		}
	})

	x.writeHeader(http.StatusServiceUnavailable)
	io.WriteString(x, page)
}
