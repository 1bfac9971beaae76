package dashboard

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxSiteNames limits the rows of the tab Host names. All names that were added fit.
const maxSiteNames = cluster.MaxAddedHostNames + maxRows

// siteNames is the tab Host names.
type siteNames struct {
	Rows  []siteName // those that match Query
	Total int
	More  int // the number of further rows that match
	Query string
	Main  string
	Form  *form // adds names; nil if the client may change none
}

// siteName is a host name of a stack.
type siteName struct {
	skepapi.HostName
	Address   link
	IsMain    bool
	CanBeMain bool
}

func readSiteNames(ctx context.Context, v *visit, s *stackView) (any, error) {
	settings, err := read[skepapi.StackSettings](ctx, v.source, stackRoute(s.Name, "settings"))
	if err != nil {
		return nil, err
	}

	names := siteNames{Total: len(settings.HostNames), Query: v.FormValue("q"), Main: settings.MainHostName}
	for _, h := range settings.HostNames {
		if !matches(names.Query, h.Name, h.Service, h.Problem) {
			continue
		}

		row := siteName{HostName: h, Address: link{Text: h.Name}, IsMain: h.Name == names.Main}
		if h.Service != "" {
			row.Address = addressOf(skepapi.RoutedURL{URL: "https://" + h.Name})
			row.CanBeMain = names.Total > 1 && !row.IsMain && !strings.ContainsAny(h.Name, "/*")
		}
		names.Rows = append(names.Rows, row)
	}

	// A name that is not served comes first, since it would be missed among hundreds.
	slices.SortStableFunc(names.Rows, func(a, b siteName) int { return min(len(a.Service), 1) - min(len(b.Service), 1) })
	names.More = max(0, len(names.Rows)-maxSiteNames)
	names.Rows = names.Rows[:len(names.Rows)-names.More]

	if s.CanSetValues() {
		names.Form = &form{Action: "stacks/" + url.PathEscape(s.Name) + "/hostnames/add", Inputs: []input{{
			Name: "names", Label: "Add host names", Kind: kindLines, Required: true, Example: "www.example.com, one a line",
			Hint: "Their DNS records must lead to the swarm.",
		}}}
	}

	return names, nil
}

func addSiteNames(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	hosts, err := parseHostNames(v.text("names"))
	if err != nil {
		return nil, err
	}

	unsealed := outsideOfSeal(ctx, v.source, name, hosts...)
	if len(unsealed) > 0 && !v.can(ctx).Administer {
		return nil, errs.Deniedf("only an admin can give %s the host name %s", name, unsealed[0])
	}

	c := &change{
		Title: "Add host names to " + name, Button: "Add", Said: "The host names were added",
		Notes:    []string{"They are served at once, without a deploy. Deploys and rollbacks keep them."},
		Commands: equivalentCommand("stack", "set", name, "--host-name-add", strings.Join(hosts, ",")),
	}
	for _, host := range hosts {
		c.Steps = append(c.Steps, step{Sign: "+", Verb: "add", Kind: "host name", Name: host})
	}

	requests := skepapi.StackDryRun{Settings: &skepapi.SettingsChange{AddHostNames: hosts}}
	if len(unsealed) > 0 {
		requests.Seal = &skepapi.SealRequest{Add: cluster.SealLists{HostNames: unsealed}}
		c.Notes = append(c.Notes, "The seal of the stack then allows "+joinNames(unsealed)+".")
		c.Commands = slices.Concat(equivalentCommand(append([]string{"stack", "seal", name}, option("--host-name", unsealed...)...)...), c.Commands)
	}
	c.dryRun = stackDryRun(name, requests)
	warnWithoutGateway(ctx, v.source, c)

	c.apply = func(ctx context.Context) (notes []string, _ error) {
		settings, err := addHostNames(ctx, v.source, name, hosts, unsealed)

		waiting := slices.IndexFunc(settings.HostNames, func(h skepapi.HostName) bool { return h.Service == "" && slices.Contains(hosts, h.Name) })
		if waiting >= 0 {
			h := settings.HostNames[waiting]
			notes = []string{h.Name + " is not served yet: " + h.Problem}
		}

		return notes, err
	}

	return c, nil
}

// parseHostNames returns the host names of a field in their canonical form.
func parseHostNames(text string) (hosts []string, _ error) {
	words := wordsOf(text)
	if len(words) == 0 || len(words) > cluster.MaxAddedHostNames {
		return nil, errs.Invalidf("enter 1 to %d host names", cluster.MaxAddedHostNames)
	}

	for _, word := range words {
		claim, err := labels.ParseHostPath(word)
		if err != nil || claim.Path != "" {
			return nil, errs.Invalidf("invalid host name %.255q: write a DNS name without a path, such as shop.example.com", word)
		}
		if !slices.Contains(hosts, claim.Host) {
			hosts = append(hosts, claim.Host)
		}
	}

	return hosts, nil
}

// outsideOfSeal returns those of some host names that the seal of a stack lacks. It returns none if there is no seal.
func outsideOfSeal(ctx context.Context, s *source, stack string, hosts ...string) []string {
	seal := s.seal(ctx, stack)
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return host == "" || seal == nil || seal.HasHostName(host) })
}

// addHostNames gives a stack host names. Its seal gets unsealed first, and loses them again if the stack is refused them.
func addHostNames(ctx context.Context, s *source, stack string, hosts, unsealed []string) (settings skepapi.StackSettings, _ error) {
	lists := cluster.SealLists{HostNames: unsealed}
	if len(unsealed) > 0 {
		if err := s.call(ctx, "POST", stackRoute(stack, "seal"), nil, skepapi.SealRequest{Add: lists}, nil); err != nil {
			return settings, err
		}
	}

	err := s.call(ctx, "POST", stackRoute(stack, "settings"), nil, skepapi.SettingsChange{AddHostNames: hosts}, &settings)
	if err != nil && len(unsealed) > 0 {
		err = errors.Join(err, s.call(ctx, "POST", stackRoute(stack, "seal"), nil, skepapi.SealRequest{Remove: lists}, nil))
	}

	return settings, err
}

// warnWithoutGateway adds a warning to a change that adds a host name, if the swarm serves none.
func warnWithoutGateway(ctx context.Context, s *source, c *change) {
	if gateway, err := read[skepapi.GatewayStatus](ctx, s, pathGateway); err == nil && !gateway.Enabled {
		c.warn("The host name is not served until an admin turns on HTTPS, under Host names.")
	}
}

func removeSiteName(ctx context.Context, v *visit) (*change, error) {
	name, host := v.PathValue("name"), v.text("host")
	settings, err := read[skepapi.StackSettings](ctx, v.source, stackRoute(name, "settings"))
	if err != nil {
		return nil, err
	}

	req := skepapi.SettingsChange{RemoveHostNames: []string{host}}
	c := &change{
		Title: "Remove the host name " + host, Button: "Remove", Danger: true, Said: host + " was removed",
		Notes:    []string{"It stops leading to " + name + " at once, unless the files of the stack have it too."},
		Commands: equivalentCommand("stack", "set", name, "--host-name-rm", host),
		apply:    v.request("POST", stackRoute(name, "settings"), req),
		dryRun:   stackDryRun(name, skepapi.StackDryRun{Settings: &req}),
	}
	if host == settings.MainHostName {
		c.warn("It is the main name. The redirects end, but browsers that remember one still go there.")
	}

	return c, nil
}

// setMainName redirects the names of a site to the posted one. If that is empty, it ends the redirects.
func setMainName(_ context.Context, v *visit) (*change, error) {
	name, host := v.PathValue("name"), v.text("host")
	req := skepapi.SettingsChange{MainHostName: &host}
	c := &change{
		Title: "Make " + host + " the main name of " + name, Button: "Redirect", Said: "The other names redirect to " + host,
		Notes:    []string{"The other names of its site redirect to it at once, with path and query. Browsers remember the redirect."},
		Commands: equivalentCommand("stack", "set", name, "--main-host-name", host),
		apply:    v.request("POST", stackRoute(name, "settings"), req),
		dryRun:   stackDryRun(name, skepapi.StackDryRun{Settings: &req}),
	}
	if host == "" {
		c.Title, c.Button, c.Said = "End the redirects of "+name, "End the redirects", "No host name redirects to another"
		c.Notes = []string{"Each host name serves the site again."}
	}

	return c, nil
}
