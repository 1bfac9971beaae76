package reach

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Print prints the text of the result, and below it the advice.
func (r Result) Print(w io.Writer) {
	fmt.Fprintln(w, sanitize.Line(r.Text))
	for _, line := range r.Advice {
		fmt.Fprintln(w, " ", sanitize.Line(line))
	}
}

// MoveCommand returns the command that serves a site at an address instead of its former one. stack is empty for a
// service that is in none.
func MoveCommand(stack, service string, former, present netip.Addr) string {
	if stack != "" {
		return fmt.Sprintf("skep stack set %s --host-name %s", stack, present)
	}

	return fmt.Sprintf("skep service update --http-host-rm %s --http-host-add %s %s", former, present, service)
}

// Moved says that a lone server is no longer at the address that it publishes, and what to do. Otherwise it returns "".
func (c *Checker) Moved() string {
	if !c.former.IsValid() {
		return ""
	}

	var addrs []string
	for _, a := range c.addrs {
		addrs = append(addrs, a.String())
	}

	return fmt.Sprintf("This computer reaches the server at %s, but no gateway at its public address %s. If that has changed, run: %s",
		c.present, c.former, c.labelCommand(strings.Join(addrs, ",")))
}

func (c *Checker) labelCommand(value string) string {
	node := "NODE"
	if len(c.gateway.Nodes) == 1 {
		node = c.gateway.Nodes[0].Name
	}

	return fmt.Sprintf("skep node update --label-add %s=%s %s", labels.PublicAddress, value, node)
}

// describe returns a result with its URL, text and advice.
func (c *Checker) describe(site Site, r Result) Result {
	r.URL, r.Text = site.URL, "From this computer, "+site.URL+" "+c.symptom(site, r)+"."

	isAddress := labels.HostAddr(site.Host()).IsValid()
	isPrivate := c.Owns(r.Address) && !cluster.IsPublicAddr(r.Address)
	advice := []string{c.Moved(), c.remedy(site, r), c.portsRemedy(site, r)}
	if isAddress && isPrivate {
		advice = append(advice, "This is a private address. If visitors reach the server at a public one, as behind NAT, run '"+
			c.labelCommand("ADDRESS")+"', and deploy again.")
	}
	r.Advice = slices.DeleteFunc(advice, func(line string) bool { return line == "" })

	return r
}

// symptom says what the URL does, as in "has no DNS record".
func (c *Checker) symptom(site Site, r Result) string {
	ports := fmt.Sprintf("the port %d of %s", site.port(), r.Address)
	if len(r.ClosedPorts) > 1 {
		ports = fmt.Sprint("the ports 80 and 443 of ", r.Address)
	} else if site.port() == httpsPort {
		ports += ", while the port 80 is open"
	}

	answers := fmt.Sprint("answers with status ", r.Status)
	if len(c.addrs) > 0 && !c.Owns(r.Address) { // it may be the former server of the site
		answers += fmt.Sprintf(" at %s, which is not an address of the swarm", r.Address)
	}

	switch r.Outcome {
	case NoRecord:
		return "has no DNS record"
	case NoLookup:
		return "cannot be looked up: the name server gives no answer"
	case Elsewhere:
		if labels.HostAddr(site.Host()).IsValid() {
			return "does not lead to the swarm, which has another address"
		}
		return fmt.Sprintf("leads to %s, which is not an address of the swarm", r.Address)
	case Timeout:
		return "times out at " + ports
	case Refused:
		return "is refused at " + ports
	case NoRoute:
		return "has no route to " + ports
	case NoCertificate:
		return "is reached, but has no certificate yet"
	case Untrusted:
		if strings.HasPrefix(r.issuer, certstatus.LocalIssuer) {
			return answers + ", and its certificate is from the swarm's local CA"
		}
		return fmt.Sprintf("%s, and its certificate from %.64q is not trusted here", answers, r.issuer)
	case Unanswered:
		return fmt.Sprintf("is reached, but gives no answer in %v", requestTime)
	}

	return answers
}

// remedy says what to do about the name or the certificate of a site, or returns "".
func (c *Checker) remedy(site Site, r Result) string {
	target := "the address of a server"
	present := c.bestAddr()
	if present.IsValid() {
		target = present.String()
	}

	switch {
	case r.Outcome == NoRecord:
		return "Create a record for " + site.Host() + " with " + target + "."
	case r.Outcome == Elsewhere && labels.HostAddr(site.Host()).IsValid():
		return "To serve it at the swarm's present address, run: " + MoveCommand(site.Stack, site.Service, r.Address, present)
	case r.Outcome == Elsewhere:
		return "Change the DNS record of " + site.Host() + " to " + target + "."
	case r.Outcome == NoCertificate:
		return "Browsers warn until the CA has issued it: see 'skep gateway status'."
	case r.Outcome == Untrusted && strings.HasPrefix(r.issuer, certstatus.LocalIssuer):
		return "Browsers warn until they trust its root, which 'skep gateway ca' prints."
	}

	return ""
}

// bestAddr returns the first public address of the swarm, or else its first. It is zero if none is known.
func (c *Checker) bestAddr() netip.Addr {
	if len(c.addrs) == 0 {
		return netip.Addr{}
	}

	return c.addrs[max(0, slices.IndexFunc(c.addrs, cluster.IsPublicAddr))]
}

// portsRemedy says what to do about closed ports, or returns "".
func (c *Checker) portsRemedy(site Site, r Result) string {
	const open = "Open the ports 80 and 443 in the firewall of your cloud provider, such as a security group"

	switch settings := c.gateway.Settings; {
	case len(r.ClosedPorts) == 0:
		return ""
	case !c.HasUsualPorts():
		return fmt.Sprintf("The gateway listens at the ports %d and %d instead of 80 and 443.", settings.HTTPPort, settings.HTTPSPort)
	case r.Outcome == NoRoute && r.Address.Is6():
		return "The address is one of IPv6, which this computer may lack. Only visitors that have IPv6 reach it."
	case r.Outcome == Refused:
		return "See 'skep gateway status'. If the gateway runs, a firewall or a router refuses the connections."
	case !slices.Contains(r.ClosedPorts, site.port()):
		return "The port 80 is closed, which a CA and the redirect to HTTPS need. " + open + "."
	}

	return open + ". 'skep status' tries again."
}
