package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/days"
)

// accessAnswer is the answer of GET /skep/access.
type accessAnswer struct {
	Remote struct {
		signInAddresses
		Port uint16
		OIDC *struct{ Issuer string }
	}
	Grants []struct {
		cluster.Grant
		HasPassword, HasSecondFactor bool
	}
	Sockets []struct {
		Path string
		cluster.ClientRights
	}
}

// signInAddresses are the addresses at which the swarm serves the dashboard.
type signInAddresses struct {
	Gateway string   // empty if the gateways do not serve it
	Hosts   []string // of the managers
}

// SignInURL returns the address that colleagues open, or "" if there is none.
func (a signInAddresses) SignInURL() string {
	host := cmp.Or(a.Gateway, cmp.Or(a.Hosts...))
	if host == "" {
		return ""
	}

	return "https://" + strings.TrimSuffix(host, ":443") + Path
}

// clientRow is a client with limited access in a list.
type clientRow struct {
	Name, By string
	cluster.ClientRights
	Expires time.Time
	Expired bool

	CanChangeRole, CanSetPassword bool
}

// Scope lists the stacks and labels to which the client is limited.
func (c clientRow) Scope() string {
	switch {
	case c.Role == cluster.RoleNone:
		return "signs in to services"
	case !c.Scoped():
		return "the whole swarm"
	case c.Confined:
		return strings.Join(c.Stacks, ", ") + " (sealed only)"
	}
	return strings.Join(slices.Concat(c.Stacks, c.Labels), ", ")
}

// Extras lists the host names, paths and devices that the client may use.
func (c clientRow) Extras() string {
	return strings.Join(slices.Concat(c.HostNames, c.HostPaths, c.Devices), ", ")
}

func showAccess(ctx context.Context, v *visit) (*view, error) {
	answer, err := read[accessAnswer](ctx, v.source, "/skep/access")
	if err != nil {
		return nil, err
	}
	var rows []clientRow
	for _, g := range answer.Grants {
		by := "token or certificate"
		if g.Group != "" {
			by = "group " + g.Group
		} else if g.HasPassword && g.HasSecondFactor {
			by = "password with a second factor, token or certificate"
		} else if g.HasPassword {
			by = "password, token or certificate"
		}
		rows = append(rows, clientRow{
			Name: g.Name, By: by, ClientRights: g.ClientRights, Expires: g.Expires, Expired: g.Expired(time.Now()),
			CanChangeRole: true, CanSetPassword: g.Group == "" && g.Role != cluster.RoleWebhook,
		})
	}
	for _, s := range answer.Sockets {
		rows = append(rows, clientRow{Name: s.Path, By: "socket on this manager", ClientRights: s.ClientRights})
	}
	query := v.FormValue("q")
	rows = slices.DeleteFunc(rows, func(c clientRow) bool { return !matches(query, c.Name, c.By, string(c.Role), c.Scope(), c.Extras()) })
	return listView("access", "Access", query, map[string]any{"Rows": rows, "Remote": answer.Remote, "Query": query}), nil
}

var clientForm = form{
	Title: "Add a client", Action: "access/add", About: "A client is a colleague or a program with limited access.",
	Inputs: []input{
		{Name: "name", Label: "Name", Required: true, Half: true},
		roleInput(cluster.RoleRead),
		{Name: "stacks", Label: "Only these stacks", Example: "the whole swarm", Half: true},
		{Name: "expires", Label: "Expires after", Example: "never, or 720h", Half: true},
		{Name: "password", Label: "Password for the dashboard", Kind: kindPassword, Hint: "Without one, the client signs in with its token."},
	},
}

func addClient(ctx context.Context, v *visit) (*change, error) {
	var req struct {
		Name string
		cluster.ClientRights
		Expires time.Time `json:",omitzero"`
	}
	req.Name, req.Role, req.Stacks = v.text("name"), cluster.Role(v.text("role")), wordsOf(v.text("stacks"))

	expires := v.text("expires")
	if strings.EqualFold(expires, "never") {
		expires = ""
	}
	if expires != "" {
		d, err := days.ParseDuration(expires)
		if err != nil || d <= 0 {
			return nil, errs.Invalidf("access expires after a time such as 720h, or never, not %q", expires)
		}
		req.Expires = time.Now().Add(d)
	}

	c := &change{
		Title: "Add the client " + req.Name, Button: "Add", Said: req.Name + " was added", URL: Path + "access",
		Notes: []string{fmt.Sprintf("It gets the role %s for %s.", req.Role, clientRow{ClientRights: req.ClientRights}.Scope())},
		Commands: equivalentCommand(slices.Concat([]string{"access", "create", "--no-context", "--role", string(req.Role)},
			option("--stack", req.Stacks...), option("--expires", expires), []string{req.Name})...),
	}
	warnOfRights(req.ClientRights, c)
	warnOfUnknownStacks(ctx, v.source, req.Stacks, c)
	c.dryRun = swarmDryRun(skepapi.DryRun{
		NewClient: &cluster.Grant{Name: req.Name, ClientRights: req.ClientRights, Expires: req.Expires},
		Client:    req.Name, Password: v.content("password"),
	})

	c.apply = func(ctx context.Context) ([]string, error) {
		var added skepapi.Credentials
		err := v.call(ctx, "POST", "/skep/access/create", nil, req, &added)
		if at, password := "/skep/access/"+url.PathEscape(req.Name), v.content("password"); err == nil && password != "" {
			if err = v.call(ctx, "POST", at+"/password", nil, map[string]string{"Password": password}, nil); err != nil {
				err = errors.Join(err, v.call(ctx, "DELETE", at, nil, nil, nil)) // so that the form can be sent again
			}
		}

		c.results = []labelled{{"Its token, which is not shown again:", added.Token}}
		if address := (signInAddresses{added.Gateway, added.Hosts}).SignInURL(); address != "" {
			c.results = append(c.results, labelled{"It signs in at:", address})
		}

		return nil, err
	}

	return c, nil
}

// warnOfRights adds a warning to a change that gives a client more than its stacks suggest.
func warnOfRights(rights cluster.ClientRights, c *change) {
	if rights.Role == cluster.RoleAdmin && rights.Scoped() {
		c.warn("An admin of some stacks can still reach every host, and through them all other stacks. The role operate cannot.")
	}
}

// warnOfUnknownStacks adds a warning to a change that names stacks without services or a seal. It is no error, since a
// client may be about to deploy one.
func warnOfUnknownStacks(ctx context.Context, s *source, names []string, c *change) {
	_, services, err := s.stacks(ctx)
	if err != nil { // the dry run reports it
		return
	}

	for _, name := range names {
		exists := len(services[name]) > 0 || s.seal(ctx, name) != nil || gitStatusOf(ctx, s, name).Active()
		if !exists {
			c.warn("There is no stack " + name + " yet. Check the spelling.")
		}
	}
}

func removeClient(_ context.Context, v *visit) (*change, error) {
	name := v.text("name")
	path := "/skep/access/" + url.PathEscape(name)
	if strings.HasPrefix(name, "/") {
		path = "/skep/access/sockets" + (&url.URL{Path: name}).EscapedPath()
	}
	return &change{
		Title: "Remove the client " + name, Button: "Remove", Danger: true, Said: name + " was removed",
		Notes:    []string{"It loses its access at once. What it has deployed stays."},
		Commands: equivalentCommand("access", "rm", name), apply: v.request("DELETE", path, nil),
	}, nil
}
