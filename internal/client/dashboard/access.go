package dashboard

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// accessAnswer is the answer of GET /skep/access.
type accessAnswer struct {
	Remote struct {
		Port uint16
		OIDC *struct{ Issuer string }
	}
	Grants []struct {
		cluster.Grant
		HasPassword bool
	}
	Sockets []struct {
		Path string
		cluster.ClientRights
	}
}

// clientRow is a client with limited access in a list.
type clientRow struct {
	Name, By string
	cluster.ClientRights
	Expires time.Time
	Expired bool
}

// Scope lists the stacks and labels to which the client is limited.
func (c clientRow) Scope() string {
	switch {
	case c.Role == cluster.RoleNone:
		return "signs in to services"
	case !c.Scoped():
		return "the whole swarm"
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
		} else if g.HasPassword {
			by = "password, token or certificate"
		}
		rows = append(rows, clientRow{g.Name, by, g.ClientRights, g.Expires, g.Expired(time.Now())})
	}
	for _, s := range answer.Sockets {
		rows = append(rows, clientRow{Name: s.Path, By: "socket on this manager", ClientRights: s.ClientRights})
	}
	query := v.FormValue("q")
	rows = slices.DeleteFunc(rows, func(c clientRow) bool { return !matches(query, c.Name, c.By, string(c.Role), c.Scope(), c.Extras()) })
	return listView("access", "Access", query, map[string]any{"Rows": rows, "Remote": answer.Remote, "Query": query}), nil
}
