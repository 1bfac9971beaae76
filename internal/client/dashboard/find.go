package dashboard

import (
	"context"
)

// found is a list of objects of one kind that match a query.
type found struct {
	Title string
	Rows  []link
	More  int
}

// maxFound is the number of objects of each kind that a search shows.
const maxFound = 20

// find searches everything that has a name.
func find(ctx context.Context, v *visit) (*view, error) {
	query := v.FormValue("q")
	var all []found
	if query != "" {
		for _, kind := range []struct {
			title string
			read  func(context.Context) ([]link, error)
		}{
			{"Stacks", v.stackLinks}, {"Services", v.serviceLinks}, {"Nodes", v.nodeLinks}, {"Tasks", v.taskLinks},
			{"Networks", v.tableLinks("networks", readNetworks)}, {"Secrets", v.tableLinks("secrets", readSecrets)}, {"Configs", v.tableLinks("configs", readConfigs)},
			{"Containers", v.tableLinks("containers", readContainers)}, {"Volumes", v.volumeLinks},
			{"Images", v.tableLinks("images", readImages)},
		} {
			links, err := kind.read(ctx)
			if err != nil {
				return nil, err
			}
			f := found{Title: kind.title}
			for _, l := range links {
				if !matches(query, l.Text, l.URL) {
					continue
				}
				if len(f.Rows) == maxFound {
					f.More++
					continue
				}
				f.Rows = append(f.Rows, l)
			}
			if len(f.Rows) > 0 {
				all = append(all, f)
			}
		}
	}
	return &view{
		Title: "Search", Template: "found", Data: map[string]any{"Found": all, "Query": query},
		Search: search{Action: Path + "search", Label: "Find anything", Value: query, Live: true},
	}, nil
}

func (v *visit) serviceLinks(ctx context.Context) (out []link, err error) {
	all, err := v.services(ctx)
	for _, s := range all {
		out = append(out, link{s.Spec.Name, Path + "services/" + s.ID})
	}
	return out, err
}

func (v *visit) nodeLinks(ctx context.Context) (out []link, err error) {
	all, err := v.nodes(ctx)
	for _, n := range all {
		out = append(out, link{n.Description.Hostname, Path + "nodes/" + n.ID})
	}
	return out, err
}

func (v *visit) taskLinks(ctx context.Context) (out []link, err error) {
	all, err := v.tasksOf(ctx, "desired-state", "running")
	for _, t := range all {
		out = append(out, link{t.Name, Path + "tasks/" + t.ID})
	}
	return out, err
}

// tableLinks returns a function that lists the objects of a table.
func (v *visit) tableLinks(section string, read func(context.Context, *visit) ([]tableRow, error)) func(context.Context) ([]link, error) {
	return func(ctx context.Context) (out []link, err error) {
		rows, err := v.table(ctx, section, read)
		for _, r := range rows {
			to := r.URL
			if to == "" {
				to = Path + section + "?q=" + r.ID
			}
			out = append(out, link{r.Name, to})
		}
		return out, err
	}
}
