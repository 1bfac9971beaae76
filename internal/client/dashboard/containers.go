package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/errs"
)

// Docker's labels on the container of a task.
const labelTask, labelNode = "com.docker.swarm.task.id", "com.docker.swarm.node.id"

// tasksElsewhere returns the running tasks of other nodes than the manager that answers. The API lists only that
// manager's containers and images, so these tasks stand in for the containers and images of the other nodes.
func tasksElsewhere(ctx context.Context, v *visit) ([]taskRow, error) {
	info, err := v.info(ctx)
	if err != nil || !info.Swarm.ControlAvailable {
		return nil, err
	}
	tasks, err := v.tasksOf(ctx, "desired-state", "running")
	return slices.DeleteFunc(tasks, func(t taskRow) bool { return !t.Running || t.NodeID == info.Swarm.NodeID }), err
}

func readImages(ctx context.Context, v *visit) (rows []tableRow, err error) {
	all, err := v.API.ImageList(ctx, client.ImageListOptions{})
	if err != nil {
		return nil, err
	}
	tasks, _ := tasksElsewhere(ctx, v) // the page of tasks shows the error
	nodes := map[string][]string{}     // by the name of an image
	for _, t := range tasks {
		if name := withTag(t.Image); !slices.Contains(nodes[name], t.Node) {
			nodes[name] = append(nodes[name], t.Node)
		}
	}
	for _, i := range all.Items {
		var others []string
		for _, tag := range i.RepoTags {
			others = append(others, nodes[overview.ShortImage(tag)]...)
			delete(nodes, overview.ShortImage(tag))
		}
		slices.SortFunc(others, compareNatural)
		rows = append(rows, imageRow(i, append([]string{v.hostname(ctx)}, slices.Compact(others)...)))
	}
	for name, on := range nodes {
		slices.SortFunc(on, compareNatural)
		rows = append(rows, tableRow{ID: name, Name: name, Cells: []string{joinNames(on), "", ""}})
	}
	return rows, nil
}

// withTag returns the name of an image with the tag that is implied.
func withTag(name string) string {
	if strings.Contains(name[strings.LastIndexByte(name, '/')+1:], ":") {
		return name
	}
	return name + ":latest"
}

func imageRow(i image.Summary, nodes []string) tableRow {
	id := strings.TrimPrefix(i.ID, "sha256:")
	row := tableRow{
		ID: id, Name: strings.Join(i.RepoTags, ", "), When: time.Unix(i.Created, 0),
		Cells: []string{joinNames(nodes), id[:min(12, len(id))], bytesText(i.Size)},
	}
	if row.Name == "" && len(i.RepoDigests) > 0 {
		row.Name, _, _ = strings.Cut(i.RepoDigests[0], "@")
	}
	row.Name = cmp.Or(row.Name, "without a name")
	return row
}

func readContainers(ctx context.Context, v *visit) (rows []tableRow, err error) {
	all, err := v.API.ContainerList(ctx, client.ContainerListOptions{All: true})
	for _, c := range all.Items {
		rows = append(rows, containerRow(c, v.hostname(ctx)))
	}
	tasks, _ := tasksElsewhere(ctx, v) // the page of tasks shows the error
	for _, t := range tasks {
		at := Path + "tasks/" + t.ID
		rows = append(rows, tableRow{
			ID: t.ContainerID, Name: t.Name, URL: at, Mark: t.Mark, When: t.Since, Cells: []string{t.Node, t.Word, t.Image},
			Links: []link{{"Logs", at + "/logs"}, {"Terminal", at + "/terminal"}},
		})
	}
	return rows, err
}

func containerRow(c container.Summary, node string) tableRow {
	row := tableRow{
		ID: c.ID, Name: c.ID[:min(12, len(c.ID))], Mark: overview.Off, When: time.Unix(c.Created, 0),
		Cells: []string{node, string(c.State), overview.ShortImage(c.Image)},
	}
	if len(c.Names) > 0 {
		row.Name = strings.TrimPrefix(c.Names[0], "/")
	}
	if task := c.Labels[labelTask]; task != "" { // as the tasks of other nodes are named
		row.Name = strings.Replace(strings.TrimSuffix(row.Name, "."+task), "."+cmp.Or(c.Labels[labelNode], task), "."+node, 1)
	}
	row.URL = Path + "containers/" + c.ID
	row.Links = []link{{"Logs", row.URL + "/logs"}}
	if c.State == container.StateRunning {
		row.Mark = overview.Good
		row.Links = append(row.Links, link{"Terminal", row.URL + "/terminal"})
	}
	return row
}

// containerTab returns a page of a container of the host that answers.
func containerTab(tab string) page {
	return func(ctx context.Context, v *visit) (*view, error) {
		r, err := v.API.ContainerInspect(ctx, v.PathValue("id"), client.ContainerInspectOptions{})
		if err != nil {
			return nil, err
		}
		c := r.Container
		name := strings.TrimPrefix(c.Name, "/")
		shown := map[string]any{"ID": c.ID, "Name": name, "Tab": tab, "Mark": overview.Off, "State": "", "Image": "", "Started": ""}
		if c.Config != nil {
			shown["Image"], shown["Task"] = overview.ShortImage(c.Config.Image), c.Config.Labels[labelTask]
		}
		if c.State != nil {
			shown["State"] = c.State.Status
			shown["Started"] = c.State.StartedAt // a log ends when its container stops, so the page opens it for each start
			if c.State.Running {
				shown["Mark"] = overview.Good
			}
		}
		return &view{Title: name, Section: "containers", Template: "container", Data: shown, Search: everything}, nil
	}
}

// changeContainer starts, stops or removes a container.
func changeContainer(ctx context.Context, v *visit) (*change, error) {
	r, err := v.API.ContainerInspect(ctx, v.PathValue("id"), client.ContainerInspectOptions{})
	if err != nil {
		return nil, err
	}
	name, path, verb := strings.TrimPrefix(r.Container.Name, "/"), "/containers/"+r.Container.ID, v.PathValue("verb")
	c := &change{Commands: equivalentCommand(verb, name), apply: v.request("POST", path+"/"+verb, nil)}
	switch verb {
	case "start":
		c.Button, c.Said = "Start", name+" was started"
	case "stop":
		c.Button, c.Said = "Stop", name+" was stopped"
		if hc := r.Container.HostConfig; hc != nil && hc.AutoRemove {
			c.Warning, c.Danger = "It was started with --rm, so it is also removed, with its anonymous volumes.", true
		}
	case "rm":
		c.Button, c.Said, c.Danger, c.URL = "Remove", name+" was removed", true, Path+"containers"
		c.Notes, c.apply = []string{"Its log and the files that it wrote outside of volumes are deleted."}, v.request("DELETE", path, nil)
	default:
		return nil, errs.NotFoundf("there is no such page")
	}
	c.Title = c.Button + " " + name
	return c, nil
}
