package gatewayclient

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// describeRouting returns the settings for Traefik's labels as the flags of `gateway update`.
func describeRouting(s route.Settings) string {
	var flags []string
	for _, f := range []struct {
		name   string
		values []string
	}{
		{"expose", []string{s.Expose}}, {"serve-label", s.Constraints}, {"https", []string{s.HTTPS}}, {"default-tls", []string{s.Issuer}},
		{"http-entrypoints", s.Plain.Names}, {"https-entrypoints", s.Secure.Names}, {"http-middlewares", s.Plain.Middlewares},
		{"https-middlewares", s.Secure.Middlewares}, {"ignore-tls-options", s.TLSOptions}, {"allow-lists", []string{s.AllowLists}},
	} {
		if value := strings.Join(f.values, ","); value != "" {
			flags = append(flags, "--"+f.name+" "+value)
		}
	}
	return strings.Join(flags, " ")
}

// Print prints a status as `skep gateway status` shows it.
func Print(out io.Writer, status skepapi.GatewayStatus, now time.Time) {
	s, running := status.Settings, 0
	var notes []string
	for _, n := range status.Nodes {
		switch n.State {
		case skepapi.GatewayRunning:
			running++
		case skepapi.GatewayFailed:
			notes = append(notes, fmt.Sprintf("Node %s: failed: %s; see: skep service logs %s", n.Name, n.Message, cluster.GatewayService))
		default:
			notes = append(notes, strings.TrimSuffix(fmt.Sprintf("Node %s: %s: %s", n.Name, n.State, n.Message), ": "))
		}
	}
	fmt.Fprintf(out, "Gateway:      running on %d of %d nodes, ports %d and %d\n", running, len(status.Nodes), s.HTTPPort, s.HTTPSPort)
	printCertificates(out, s.CertificateSettings, status.Certificates)
	printDashboard(out, status)
	notes = append(notes, printEntry(out, s, status.Entry)...)
	fmt.Fprintf(out, "Routers:      %s\n", sanitize.Line(describeRouting(s.Routing)))
	fmt.Fprintf(out, "Addresses:    %d of %d in the ingress network are in use; each task with routes takes one\n\n", status.UsedAddresses, status.Addresses)
	if len(status.Services) == 0 {
		fmt.Fprintln(out, "No service has a host name yet. Give one to a service with: skep service update --http-host-add shop.example.com SERVICE")
	} else {
		notes = append(notes, printURLs(out, status, now)...)
	}
	if len(notes) > 0 {
		fmt.Fprintln(out)
	}
	for _, note := range notes {
		fmt.Fprintln(out, sanitize.Line(note))
	}
}

// printURLs prints the table of URLs, and returns the problems of services and certificates.
func printURLs(out io.Writer, status skepapi.GatewayStatus, now time.Time) (notes []string) {
	w := display.Table(out, "URL\tSERVICE\tTASKS\tCERTIFICATE\tEXPIRES")
	defer w.Flush()
	for _, s := range status.Services {
		tasks := strconv.Itoa(s.Serving)
		if s.Idle {
			tasks = "0 (idle)"
		}
		if s.Maintenance {
			tasks = strconv.Itoa(s.Serving) + " (in maintenance)"
		}
		for _, u := range s.URLs {
			issuer, expires := describeCertificate(u.Certificate)
			if expires == "" && strings.HasPrefix(u.URL, "https://~") { // ~ marks a HostRegexp, which has no certificate of its own
				issuer = "depends on the name"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", sanitize.Line(withPort(u.URL, status.Settings)), s.Name, tasks, sanitize.Line(issuer), expires)
			if c := u.Certificate; c != nil && c.Error != "" {
				note := fmt.Sprintf("%s: no new certificate: %s", u.URL, c.Error)
				if c.NextAttempt.After(now) {
					note += fmt.Sprintf("; next attempt in %s, or now with: skep gateway retry", display.Duration(c.NextAttempt.Sub(now).Truncate(time.Second)))
				}
				notes = append(notes, note)
			}
		}
		if s.Unattached > 0 {
			notes = append(notes, fmt.Sprintf("Service %s: %d tasks get no requests until its update has replaced them", s.Name, s.Unattached))
		}
		if s.Requests != nil && s.Requests.Hour.Cut > 0 {
			cut := english.Count(int(s.Requests.Hour.Cut), "request")
			notes = append(notes, fmt.Sprintf("Service %s: %s cut in the last hour, because a task, gateway or node stopped", s.Name, cut))
		}
		for _, p := range s.Problems {
			notes = append(notes, fmt.Sprintf("Service %s: %s", s.Name, p))
		}
	}
	return notes
}

func describeCertificate(c *skepapi.CertificateStatus) (issuer, expires string) {
	switch {
	case c == nil:
		return "", ""
	case c.Expires.IsZero() && c.Error != "":
		return "failed", ""
	case c.Expires.IsZero():
		return "none yet", ""
	case c.Secret != "":
		return "secret " + c.Secret, c.Expires.Local().Format(time.DateOnly)
	}
	return c.Issuer, c.Expires.Local().Format(time.DateOnly)
}

// withPort adds the port of the gateway to a URL, unless it is the default one.
func withPort(url string, s cluster.GatewaySettings) string {
	scheme, rest, _ := strings.Cut(url, "://")
	port, usual := s.HTTPPort, uint16(80)
	if scheme == "https" {
		port, usual = s.HTTPSPort, 443
	}
	if port == usual || strings.HasPrefix(rest, "~") { // ~ marks a HostRegexp, to which no port can be added
		return url
	}
	host, _, _ := strings.Cut(rest, "/")
	return fmt.Sprintf("%s://%s:%d%s", scheme, host, port, rest[len(host):])
}

// printCertificates prints the lines of `gateway status` about orders.
func printCertificates(out io.Writer, s cluster.CertificateSettings, o skepapi.CertificateOverview) {
	fmt.Fprintf(out, "Certificates: %s\n", sanitize.Line(cmp.Or(s.Directory, "from secrets, or from the local CA with the label skep.http.tls=local")))
	if o.Account != "" {
		fmt.Fprintf(out, "Account:      %s\n", sanitize.Line(o.Account))
	}
	if s.DNS.Challenge() {
		fmt.Fprintf(out, "DNS:          %s, for %s\n", sanitize.Line(cmp.Or(s.DNS.Image, s.DNS.Provider)), cmp.Or(strings.Join(s.DNS.Zones, ", "), "all names"))
	}
	printName := func(label string, w skepapi.WildcardStatus) {
		text, expires := describeCertificate(&w.Certificate)
		if expires != "" {
			text += ", expires " + expires
		}
		if w.Certificate.Error != "" {
			text += ": no new certificate: " + w.Certificate.Error + "; then run: skep gateway retry"
		}
		fmt.Fprintf(out, "%-13s %s\n", label, sanitize.Line(w.Name+": "+text))
	}
	for _, w := range o.Wildcards {
		printName("Wildcard:", w)
	}
	if o.Dashboard != nil {
		printName("Dashboard:", *o.Dashboard)
	}
}

// printDashboard prints where the dashboard's name is served, below the line about its certificate. It prints nothing if
// the dashboard has no name.
func printDashboard(out io.Writer, status skepapi.GatewayStatus) {
	var text string
	switch url, public := status.Certificates.DashboardURL, status.Settings.DashboardPublic; {
	case status.Certificates.Dashboard == nil:
		return
	case url == "":
		text = "not served until you run: skep access enable"
	case !public:
		text = url + " on the managers only; to serve it on every node: skep gateway update --dashboard-public"
	default:
		text = url + " on every node, open to all who reach the gateway"
	}
	fmt.Fprintf(out, "%-13s %s\n", "", sanitize.Line(text))
}

// printEntry prints the lines about DNS records and floating addresses, and returns their problems.
func printEntry(out io.Writer, s cluster.GatewaySettings, e skepapi.EntryStatus) (notes []string) {
	for _, r := range e.Records {
		text := fmt.Sprintf("%s (TTL %.0fs)", strings.Trim(fmt.Sprint(r.Addrs), "[]"), s.TTL().Seconds())
		if len(r.Addrs) == 0 {
			text = "unchanged, because no node can be listed"
		} else if !r.Written {
			text += ", not written yet"
		}
		fmt.Fprintf(out, "Records:      %s: %s\n", sanitize.Line(r.Name), text)
		for _, a := range r.Stale {
			notes = append(notes, fmt.Sprintf("%s also leads to %s, which is no node's address: remove that record at your provider", r.Name, a))
		}
	}
	for _, node := range e.Unlisted {
		fmt.Fprintf(out, "Not in DNS:   %s\n", sanitize.Line(node))
	}
	for _, f := range e.Floats {
		text := cmp.Or(f.Holder, "no node")
		if f.Holder != "" && !f.Verified {
			text += ", not verified yet"
		}
		fmt.Fprintf(out, "Floating IP:  %s on %s\n", f.Addr, sanitize.Line(text))
	}
	if e.Drill && s.HasEntry() {
		notes = append(notes, "The swarm is a drill, so --records and --float have no effect")
	}
	for _, subject := range slices.Sorted(maps.Keys(e.Problems)) {
		notes = append(notes, fmt.Sprintf("Cannot update %s: %s", subject, e.Problems[subject]))
	}
	return notes
}
