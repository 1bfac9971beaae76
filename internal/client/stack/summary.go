package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// summarize prints the last lines of a revision that serves.
func (r *rollout) summarize(ctx context.Context) {
	now, out, services := r.revision(), r.docker.Out(), r.services()
	remarks := now.Remarks
	if r.unchanged || !now.Awaited && now.Phase == cluster.Monitoring {
		remarks = nil
	}

	switch {
	case r.quiet:
		for _, line := range slices.Concat(now.Unanswered, remarks) {
			fmt.Fprintln(r.docker.Err(), sanitize.Text(line))
		}
		r.remindOfMaintenance(r.docker.Err())
		return
	case r.plan.request.Cause == cluster.ByCopy:
		r.flush(r.docker.Err())
		summarizeCopy(out, now, len(services))
		r.remindOfMaintenance(out)
		return
	case now.Cause == cluster.ByRestart && !r.unchanged:
		fmt.Fprintf(out, "Stack %s: %s restarted\n", now.Stack, english.Count(len(now.Writes), "service"))
		r.remindOfMaintenance(out)
		return
	}

	printSource(out, r.plan)
	r.warnOfKills(ctx)
	uncertified := r.printURLs(ctx, services)
	switch {
	case r.unchanged:
	case revision.Restorable(r.history.Revisions, now):
		fmt.Fprintf(out, "Backed up before the migration. 'skep stack rollback --data %s' returns to that.\n", now.Stack)
	case revision.Irreversible(now):
		fmt.Fprintln(out, "No backup was made before the migration, so it cannot be undone.")
	}
	r.flush(r.docker.Err())
	for _, line := range remarks {
		fmt.Fprintln(out, sanitize.Text(line))
	}

	if r.plan.Want == nil && r.plan.target == nil { // the revision may have written only a part of the stack
		services = r.history.Services
	}

	tasks, notes := 0, ""
	for _, s := range services {
		if tasks += s.Serving - s.Ended; s.Ended > 0 {
			notes += "; " + s.Name + " has ended"
		}
	}
	wroteNothing := len(now.Writes) == 0 && !r.plan.Changes() && !now.Restored()
	if unchecked := r.plan.request.Unchecked; len(unchecked) > 0 {
		notes += "; not checked for a newer image: " + strings.Join(unchecked, ", ")
	} else if r.unchanged || wroteNothing {
		notes += "; nothing had to change"
	}
	if len(uncertified) > 0 {
		notes += "; no certificate yet for " + strings.Join(uncertified, ", ")
	}

	if r.visit != nil && r.visit.Status == 0 && r.visit.Outcome != reach.NoCertificate {
		notes += "; this computer got no answer from it"
	}

	count := len(services)
	if !now.Restored() { // a restore removes the jobs whose work it has undone
		count = max(count, len(cmp.Or(r.plan.Want, r.plan.target, &compose.Stack{}).Services))
	}
	size := english.Count(count, "service") + ", " + english.Count(tasks, "task") + notes
	state := "serves: " + size
	if len(now.Unanswered) > 0 {
		state = "runs, but " + strings.Join(now.Unanswered, "; ") + " (" + size + ")"
	}

	fmt.Fprintln(out, sanitize.Line("Stack "+now.Stack+" "+state))
	r.remindOfMaintenance(out)
}

// remindOfMaintenance prints that visitors do not get the revision yet, if the stack is in maintenance.
func (r *rollout) remindOfMaintenance(w io.Writer) {
	if m := r.history.Maintenance; m != nil {
		printMaintenance(w, r.revision().Stack, m)
	}
}

// maxPrintedURLs is the number of URLs that a deploy prints for each service.
const maxPrintedURLs = 64

// printURLs prints the URLs of the stack, and returns the host names that have no certificate. Those do not fail a deploy,
// since an order may wait for DNS records that the user has yet to make.
func (r *rollout) printURLs(ctx context.Context, services []skepapi.ServiceProgress) (uncertified []string) {
	wanted := cmp.Or(r.plan.Want, r.plan.target, &compose.Stack{})
	if !slices.ContainsFunc(wanted.Services, func(s compose.Service) bool { return route.Meant(s.Spec.Labels) }) {
		return nil
	}

	for _, s := range r.routedServices(ctx) {
		if !slices.ContainsFunc(services, func(own skepapi.ServiceProgress) bool { return own.Name == s.Name }) {
			continue
		}
		for i, u := range s.URLs {
			if i < maxPrintedURLs {
				fmt.Fprintln(r.docker.Out(), "URL:", sanitize.Line(u.URL))
			} else if i == maxPrintedURLs {
				fmt.Fprintf(r.docker.Out(), "%s has %d more URLs: see 'skep gateway status'\n", sanitize.Line(s.Name), len(s.URLs)-i)
			}

			host, _, _ := strings.Cut(strings.TrimPrefix(u.URL, "https://"), "/")
			isRegexp := strings.HasPrefix(host, "~") // each matching name has its own certificate
			if c := u.Certificate; r.awaitsCertificate(u) && !isRegexp && !slices.Contains(uncertified, host) {
				if uncertified = append(uncertified, host); c.Error != "" {
					r.warn(host + " gets no certificate: " + c.Error + "; see 'skep gateway status'")
				}
			}
		}
	}
	return uncertified
}

// printSource names the files of a plan, and the ports that it opens. Both reveal an override file that is meant for
// development.
func printSource(w io.Writer, d *Deployment) {
	if d.Want != nil && len(d.Want.Read) > 0 {
		fmt.Fprintln(w, "Files:", sanitize.Line(strings.Join(d.Want.Read, ", ")))
	}

	var ports []string
	var hint string
	for s, service := range writtenIn(d.Steps, cmp.Or(d.Want, d.target, &compose.Stack{})) {
		if service.Spec.EndpointSpec == nil {
			continue
		}
		for _, port := range service.Spec.EndpointSpec.Ports {
			published, protocol := "any", cmp.Or(string(port.Protocol), "tcp")
			if port.PublishedPort != 0 {
				published = fmt.Sprint(port.PublishedPort)
			}
			isNew := s.Verb == skepapi.Create || slices.ContainsFunc(s.Changes, func(c skepapi.FieldChange) bool {
				return c.Field == fmt.Sprintf("ports.%s:%d/%s", published, port.TargetPort, protocol) || strings.HasSuffix(c.Field, labels.PublishAddress)
			})
			publishing, _ := cluster.PublishingOf(service.Spec.Labels) // the managers refuse a bad label
			addrs := publishing.Where(port)                            // empty for all addresses
			isPublic := len(addrs) == 0 || slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !a.IsLoopback() })
			if isNew && isPublic {
				ports = append(ports, fmt.Sprintf("%s/%s (%s)", published, protocol, s.Name))
			}
			if isNew && isPublic && protocol == "tcp" {
				hint = cmp.Or(hint, urlHint(d.Want, service))
			}
		}
	}
	if len(ports) > 0 {
		fmt.Fprintln(w, "New public ports:", sanitize.Line(strings.Join(ports, ", ")))
	}
	if hint != "" {
		fmt.Fprintln(w, sanitize.Line(hint))
	}
}
