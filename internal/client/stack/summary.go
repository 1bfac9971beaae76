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
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// summarize prints the last lines of a deployment that has not failed. state follows the name of the stack in the last
// line, as in "serves".
func (r *rollout) summarize(ctx context.Context, state string, d cluster.Deploy) {
	out, names := r.docker.Out(), r.services()
	printSource(out, r.plan)
	uncertified := r.printURLs(ctx)
	if len(d.Progress.Backups) > 0 && r.plan.Changes() {
		fmt.Fprintf(out, "Backed up before the migration. 'skep stack rollback --data %s' returns to that.\n", r.plan.Stack.Name)
	}
	for _, crash := range d.Crashes {
		r.warn("a task failed on the way: " + crash)
	}
	r.flush(r.docker.Err())
	if d.Outcome == cluster.OutcomeServed && d.Reason != "" {
		fmt.Fprintln(out, d.Reason)
	}
	tasks, remarks := 0, ""
	for _, name := range names {
		st := r.watcher.State[name]
		if tasks += st.Serving - st.Ended; st.Ended > 0 {
			remarks += "; " + name + " has ended"
		}
	}
	if !r.plan.Changes() && len(d.Progress.Writes) == 0 && !r.resumed && !r.plan.Data {
		remarks += "; nothing had to change"
	}
	if len(uncertified) > 0 {
		remarks += "; no certificate yet for " + sanitize.Line(strings.Join(uncertified, ", "))
	}
	services := len(r.plan.Stack.Services)
	if r.plan.Data { // it removes the jobs whose work it has undone
		services = len(names)
	}
	fmt.Fprintf(out, "Stack %s %s: %s, %s%s\n", r.plan.Stack.Name, state, english.Count(services, "service"),
		english.Count(tasks, "task"), remarks)
}

// printURLs prints the URLs of the stack, and returns the host names that have no certificate. Those do not fail a deploy,
// since an order may wait for DNS records that the user has yet to make.
func (r *rollout) printURLs(ctx context.Context) (uncertified []string) {
	if !slices.ContainsFunc(r.plan.Stack.Services, func(s compose.Service) bool { return route.Meant(s.Spec.Labels) }) {
		return nil
	}
	names := r.services()
	for _, s := range routedServices(ctx, r.api) {
		if !slices.Contains(names, s.Name) {
			continue
		}
		for _, u := range s.URLs {
			fmt.Fprintln(r.docker.Out(), "URL:", sanitize.Line(u.URL))
			host, _, _ := strings.Cut(strings.TrimPrefix(u.URL, "https://"), "/")
			isRegexp := strings.HasPrefix(host, "~") // each matching name has its own certificate
			if c := u.Certificate; c != nil && c.Expires.IsZero() && !isRegexp && !slices.Contains(uncertified, host) {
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
func printSource(w io.Writer, p *deploy.Plan) {
	if len(p.Stack.Read) > 0 {
		fmt.Fprintln(w, "Files:", sanitize.Line(strings.Join(p.Stack.Read, ", ")))
	}
	var ports []string
	for _, s := range p.Steps {
		if !s.WritesService() || s.Service.Spec.EndpointSpec == nil {
			continue
		}
		for _, port := range s.Service.Spec.EndpointSpec.Ports {
			published, protocol := "any", cmp.Or(string(port.Protocol), "tcp")
			if port.PublishedPort != 0 {
				published = fmt.Sprint(port.PublishedPort)
			}
			isNew := s.Verb == deploy.Create || slices.ContainsFunc(s.Changes, func(c deploy.Change) bool {
				return c.Field == fmt.Sprintf("ports.%s:%d/%s", published, port.TargetPort, protocol) || strings.HasSuffix(c.Field, labels.PublishAddress)
			})
			publishing, _ := cluster.PublishingOf(s.Service.Spec.Labels) // the managers refuse a bad label
			addrs := publishing.Where(port)                              // empty for all addresses
			isPublic := len(addrs) == 0 || slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !a.IsLoopback() })
			if isNew && isPublic {
				ports = append(ports, fmt.Sprintf("%s/%s (%s)", published, protocol, s.Name))
			}
		}
	}
	if len(ports) > 0 {
		fmt.Fprintln(w, "New public ports:", sanitize.Line(strings.Join(ports, ", ")))
	}
}
