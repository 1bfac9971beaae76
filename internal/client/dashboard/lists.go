package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// table is a list of objects that have no pages of their own.
type table struct {
	Title, About string
	Columns      []string // without that of the names
	Rows         []tableRow
	Total        int
	Query        string
	Empty        string
	Add          link // to the form for a new object; it may be zero
	Actions      bool // rows may have Links or Remove
}

// tableRow is an object in a table.
type tableRow struct {
	ID, Name, URL string
	Mark          overview.Mark
	Cells         []string // one for each column
	Links         []link
	Remove        string // the action of the form that removes it, or ""
	When          time.Time
}

// link is a link to another page.
type link struct{ Text, URL string }

// listPage returns the page of a table. read returns all rows.
func listPage(section string, t table, read func(context.Context, *visit) ([]tableRow, error)) page {
	return func(ctx context.Context, v *visit) (*view, error) {
		rows, err := v.table(ctx, section, read)
		if err != nil {
			return nil, err
		}
		shown := t
		shown.Query, shown.Total = v.FormValue("q"), len(rows)
		shown.Rows = filterRows(rows, shown.Query)
		page := listView(section, t.Title, shown.Query, shown)
		page.Template = "table"
		return page, nil
	}
}

// filterRows returns the rows that match a query, maxRows at most.
func filterRows(rows []tableRow, query string) (out []tableRow) {
	for _, r := range rows {
		if len(out) < maxRows && matches(query, append([]string{r.Name, r.ID}, r.Cells...)...) {
			out = append(out, r)
		}
	}
	return out
}

// firstRows returns the rows that a page lists, and whether there are more.
func firstRows[T any](all []T) (rows []T, truncated bool) {
	return all[:min(len(all), maxRows)], len(all) > maxRows
}

// badFirst orders rows so that those with a problem come first.
func badFirst(a, b overview.Mark) int {
	rank := map[overview.Mark]int{overview.Bad: -1}
	return rank[a] - rank[b]
}

// table returns the rows of a table, by name.
func (v *visit) table(ctx context.Context, section string, read func(context.Context, *visit) ([]tableRow, error)) ([]tableRow, error) {
	return cached(ctx, v.source, "table "+section, func(ctx context.Context) ([]tableRow, error) {
		rows, err := read(ctx, v)
		slices.SortStableFunc(rows, func(a, b tableRow) int { return compareNatural(a.Name, b.Name) })
		return rows, err
	})
}

// users returns the names of the services that use a secret, a config or a network, by its ID.
func (s *source) users(ctx context.Context, refs func(*swarm.ServiceSpec) []string) (map[string][]string, error) {
	all, err := s.services(ctx)
	if err != nil {
		return nil, err
	}
	out := map[string][]string{}
	for _, svc := range all {
		for _, id := range refs(&svc.Spec) {
			out[id] = append(out[id], svc.Spec.Name)
		}
	}
	return out, nil
}

const maxNames = 5 // that joinNames lists

// joinNames returns the first names of a list, and how many more there are.
func joinNames(all []string) string {
	if more := len(all) - maxNames; more > 1 { // a single further name is listed instead of "1 more"
		all = append(slices.Clone(all[:maxNames]), fmt.Sprintf("%d more", more))
	}
	return strings.Join(all, ", ")
}

func readNetworks(ctx context.Context, v *visit) (rows []tableRow, err error) {
	all, err := v.API.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return nil, err
	}
	users, err := v.users(ctx, func(s *swarm.ServiceSpec) (ids []string) {
		for _, n := range s.TaskTemplate.Networks {
			ids = append(ids, n.Target)
		}
		return ids
	})
	if err != nil {
		users = nil // a host without a swarm has no services, but its networks are still listed
	}
	for _, n := range all.Items {
		rows = append(rows, tableRow{ID: n.ID, Name: n.Name, When: n.Created, Cells: []string{n.Driver, n.Scope, subnets(n.Network), joinNames(users[n.ID])}})
	}
	return rows, nil
}

func subnets(n network.Network) string {
	var all []string
	for _, c := range n.IPAM.Config {
		if c.Subnet.IsValid() {
			all = append(all, c.Subnet.String())
		}
	}
	return strings.Join(all, " ")
}

func readSecrets(ctx context.Context, v *visit) (rows []tableRow, err error) {
	all, err := v.API.SecretList(ctx, client.SecretListOptions{})
	if err != nil {
		return nil, err
	}
	users, err := v.users(ctx, func(s *swarm.ServiceSpec) (ids []string) {
		if c := s.TaskTemplate.ContainerSpec; c != nil {
			for _, r := range c.Secrets {
				ids = append(ids, r.SecretID)
			}
		}
		return ids
	})
	for _, s := range all.Items {
		rows = append(rows, payloadRow("secrets", s.ID, s.Spec.Name, s.CreatedAt, users[s.ID]))
	}
	return rows, err
}

func readConfigs(ctx context.Context, v *visit) (rows []tableRow, err error) {
	all, err := v.API.ConfigList(ctx, client.ConfigListOptions{})
	if err != nil {
		return nil, err
	}
	users, err := v.users(ctx, func(s *swarm.ServiceSpec) (ids []string) {
		if c := s.TaskTemplate.ContainerSpec; c != nil {
			for _, r := range c.Configs {
				ids = append(ids, r.ConfigID)
			}
		}
		return ids
	})
	for _, c := range all.Items {
		if c.Spec.Labels[labels.StackRevision] == "" { // the history of its stack has a revision
			rows = append(rows, payloadRow("configs", c.ID, c.Spec.Name, c.CreatedAt, users[c.ID]))
		}
	}
	return rows, err
}

func payloadRow(section, id, name string, created time.Time, services []string) tableRow {
	row := tableRow{ID: id, Name: name, When: created, Cells: []string{joinNames(services)}}
	if len(services) == 0 {
		row.Remove = Path + section + "/" + url.PathEscape(name) + "/remove"
	}
	return row
}

func readVolumes(ctx context.Context, v *visit) (rows []tableRow, err error) {
	all, err := v.API.VolumeList(ctx, client.VolumeListOptions{})
	for _, o := range all.Items {
		rows = append(rows, volumeRow(o))
	}
	return rows, err
}

func volumeRow(o volume.Volume) tableRow {
	at, _ := time.Parse(time.RFC3339, o.CreatedAt) // plugins may leave it out
	return tableRow{ID: "volume-" + o.Name, Name: o.Name, When: at, Cells: []string{o.Driver, o.Scope, o.Mountpoint}}
}
