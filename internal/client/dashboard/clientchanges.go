package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// roleInput returns the field that chooses a role.
func roleInput(selected cluster.Role) input {
	in := input{
		Name: "role", Label: "Role", Value: string(selected), Options: []string{"read", "logs", "operate", "admin"}, Half: true,
		Hint: "read sees lists, and logs also sees logs. operate also deploys, restores and removes, sees variables and opens terminals.",
	}
	if !slices.Contains(in.Options, in.Value) {
		in.Options = append(in.Options, in.Value)
	}

	return in
}

// findClient returns the client that the field or parameter "name" names.
func findClient(ctx context.Context, v *visit) (cluster.Grant, error) {
	answer, err := read[accessAnswer](ctx, v.source, "/skep/access")
	if err != nil {
		return cluster.Grant{}, err
	}

	name := v.FormValue("name")
	for _, g := range answer.Grants {
		if g.Name == name {
			return g.Grant, nil
		}
	}

	return cluster.Grant{}, errs.NotFoundf("there is no client %.63q", name)
}

// showClientRole is the page that changes the role of a client.
func showClientRole(ctx context.Context, v *visit) (*view, error) {
	g, err := findClient(ctx, v)
	if err != nil {
		return nil, err
	}

	f := form{
		Title: "Role of " + g.Name, Action: "access/role",
		Inputs: []input{{Name: "name", Kind: kindHidden, Value: g.Name}, roleInput(g.Role)},
	}

	return formPage("access", "administer", f)(ctx, v)
}

func setClientRole(ctx context.Context, v *visit) (*change, error) {
	g, err := findClient(ctx, v)
	if err != nil {
		return nil, err
	}

	role := cluster.Role(v.text("role"))
	if role == g.Role {
		return nil, errs.Invalidf("%s has the role %s already", g.Name, role)
	}

	req := struct {
		Name string
		skepapi.RightsChange
	}{g.Name, skepapi.RightsChange{Role: role}}
	c := &change{
		Title: "Change the role of " + g.Name, Button: "Change", Said: fmt.Sprintf("%s has the role %s", g.Name, role), URL: Path + "access",
		Notes:    []string{"It applies at once. Its token, password and sessions stay valid."},
		Commands: equivalentCommand("access", "update", "--role", string(role), g.Name),
		dryRun:   swarmDryRun(skepapi.DryRun{Client: g.Name, Rights: &req.RightsChange}),
		apply:    v.request("POST", "/skep/access/update", req),
	}
	c.compare("role", string(g.Role), string(role))

	g.Role = role
	warnOfRights(g.ClientRights, c)
	if g.Name == v.User {
		c.warn("This is your own access. Only another admin can give you your role back.")
		c.URL = Path + "stacks"
	}

	return c, nil
}

// showClientPassword is the page at which an admin sets the password of a client.
func showClientPassword(ctx context.Context, v *visit) (*view, error) {
	g, err := findClient(ctx, v)
	if err != nil {
		return nil, err
	}

	f := form{Title: "Password of " + g.Name, Action: "access/password", Inputs: []input{
		{Name: "name", Kind: kindHidden, Value: g.Name},
		{Name: "password", Label: "New password", Kind: kindPassword, Required: true, Half: true},
		{Name: "again", Label: "New password again", Kind: kindPassword, Required: true, Half: true},
	}}

	return formPage("access", "administer", f)(ctx, v)
}

var errPasswordsDiffer = errs.Invalidf("the two new passwords differ")

func setClientPassword(_ context.Context, v *visit) (*change, error) {
	name, password := v.text("name"), v.content("password")
	if password == "" { // it would remove the password
		return nil, errs.Invalidf("enter a password")
	}
	if password != v.content("again") {
		return nil, errPasswordsDiffer
	}

	return &change{
		Title: "Set the password of " + name, Button: "Set", Said: name + " has a new password", URL: Path + "access",
		Notes:    []string{"Its sessions end. Its token and its second factor stay."},
		Commands: equivalentCommand("access", "password", name),
		dryRun:   swarmDryRun(skepapi.DryRun{Client: name, Password: password}),
		apply:    v.request("POST", "/skep/access/"+url.PathEscape(name)+"/password", map[string]string{"Password": password}),
	}, nil
}
