package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// nodeRow is a node in a list.
type nodeRow struct {
	overview.Node
	ID      string
	Address string
	Engine  string
	CPUs    int64 // in billionths
	Memory  int64
	Usage   *usage
	Disk    *disk // nil if it is not known
	Version uint64
	Drain   *drainProgress // nil unless the node is drained
}

func (s *source) node(ctx context.Context, n swarm.Node) nodeRow {
	row := nodeRow{
		Node: overview.NodeOf(n, s.problems(ctx)), ID: n.ID, Address: n.Status.Addr,
		Engine: n.Description.Engine.EngineVersion, CPUs: n.Description.Resources.NanoCPUs, Memory: n.Description.Resources.MemoryBytes,
		Usage: s.usageNow(ctx).node(n.ID), Version: n.Version.Index, Drain: progressOfDrain(ctx, s, n),
	}

	if row.Drain.UnderWay() && row.Word == overview.Drained {
		row.Word = "draining"
	}

	return row
}

func showNodes(ctx context.Context, v *visit) (*view, error) {
	all, err := v.nodes(ctx)
	if err != nil {
		return nil, err
	}
	query := v.FormValue("q")
	var rows []nodeRow
	disks := disks(v.source, false)
	for _, n := range all {
		if row := v.node(ctx, n); matches(query, row.Name, row.Role, row.Word, row.Address, strings.Join(labelLines(n.Spec.Labels), " ")) {
			row.Disk = disks.ByNode[n.ID]
			rows = append(rows, row)
		}
	}
	return listView("nodes", "Nodes", query, map[string]any{"Rows": rows, "Total": len(all), "Query": query, "NoDisks": disks.Err}), nil
}

// nodeView is the page of a node.
type nodeView struct {
	nodeRow
	Current, Earlier []taskRow
	Availability     swarm.NodeAvailability
	Manager          bool
	Down             bool
	Moves            []move // from or to the node
	DrainWarning     string
	Labels           string
	Platform         string
	AtRisk           nodeData
}

func showNode(ctx context.Context, v *visit) (*view, error) {
	n, err := v.findNode(ctx)
	if err != nil {
		return nil, err
	}
	tasks, err := v.tasksOf(ctx, "node", n.ID)
	if err != nil {
		return nil, err
	}
	shown := nodeView{
		nodeRow: v.node(ctx, n), Availability: n.Spec.Availability, Manager: n.Spec.Role == swarm.NodeRoleManager, Down: n.Status.State != swarm.NodeStateReady,
		Labels:   strings.Join(labelLines(n.Spec.Labels), "\n"),
		Platform: n.Description.Platform.OS + "/" + n.Description.Platform.Architecture,
	}
	shown.AtRisk = dataOf(ctx, v, n.ID)
	shown.Disk = disks(v.source, true).ByNode[n.ID]
	if n.Spec.Availability == swarm.NodeAvailabilityActive {
		shown.DrainWarning = planDrain(ctx, v.source, n.ID).warnings()
	}
	shown.Moves = slices.DeleteFunc(currentMoves(ctx, v.source), func(m move) bool { return m.FromID != n.ID && m.To != shown.Name })
	for _, t := range tasks {
		if t.Current || t.Running {
			shown.Current = append(shown.Current, t)
		} else {
			shown.Earlier = append(shown.Earlier, t)
		}
	}
	return &view{Title: shown.Name, Section: "nodes", Template: "node", Data: shown, Search: everything}, nil
}

// findNode returns the node that a request names, by its ID or its name.
func (v *visit) findNode(ctx context.Context) (swarm.Node, error) {
	all, err := v.nodes(ctx)
	if err != nil {
		return swarm.Node{}, err
	}
	id := v.PathValue("id")
	for _, n := range all {
		if n.ID == id || n.Description.Hostname == id {
			return n, nil
		}
	}
	return swarm.Node{}, errs.NotFoundf("no such node: %s", id)
}

func labelLines(labels map[string]string) (out []string) {
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		line := k
		if labels[k] != "" {
			line += "=" + labels[k]
		}
		out = append(out, line)
	}
	return out
}

// updateNode returns the change that updates the node of the request. edit gets the node's current spec and its name;
// it modifies the spec and describes the change.
func (v *visit) updateNode(ctx context.Context, edit func(*swarm.NodeSpec, string) (*change, error)) (*change, error) {
	r, err := v.API.NodeInspect(ctx, v.PathValue("id"), client.NodeInspectOptions{})
	if err != nil {
		return nil, err
	}
	spec := r.Node.Spec
	c, err := edit(&spec, cmp.Or(r.Node.Description.Hostname, r.Node.ID))
	if err != nil {
		return nil, err
	}
	c.apply = func(ctx context.Context) ([]string, error) {
		_, err := v.API.NodeUpdate(ctx, r.Node.ID, client.NodeUpdateOptions{Version: r.Node.Version, Spec: spec})
		return nil, err
	}
	return c, nil
}

func setAvailability(ctx context.Context, v *visit) (*change, error) {
	return v.updateNode(ctx, func(spec *swarm.NodeSpec, name string) (*change, error) {
		to := swarm.NodeAvailability(v.PostFormValue("availability"))
		spec.Availability = to
		c := &change{Commands: equivalentCommand("node", "update", "--availability", string(to), name)}
		switch to {
		case swarm.NodeAvailabilityDrain:
			c.Title, c.Button, c.Said = "Drain "+name, "Drain", name+" is being drained"
			c.Commands = equivalentCommand("node", "update", "--availability", "drain", "--wait", name)
			plan := planDrain(ctx, v.source, v.PathValue("id"))
			c.Notes, c.Warning = plan.notes(), plan.warnings()
		case swarm.NodeAvailabilityPause:
			c.Title, c.Button, c.Said = "Pause "+name, "Pause", name+" gets no new tasks"
			c.Notes = []string{"Its tasks stay, and it gets no new ones."}
		case swarm.NodeAvailabilityActive:
			c.Title, c.Button, c.Said = "Activate "+name, "Activate", name+" takes tasks again"
			c.Notes = []string{"It gets new tasks. Those that run elsewhere stay there."}
		default:
			return nil, errs.Invalidf("a node is active, pause or drain, not %q", to)
		}
		return c, nil
	})
}

func setRole(ctx context.Context, v *visit) (*change, error) {
	return v.updateNode(ctx, func(spec *swarm.NodeSpec, name string) (*change, error) {
		if spec.Role == swarm.NodeRoleManager {
			spec.Role = swarm.NodeRoleWorker
			return &change{
				Title: "Make " + name + " a worker", Button: "Demote", Commands: equivalentCommand("node", "demote", name), Said: name + " becomes a worker",
				Notes: []string{"The swarm needs more than half of its managers to be up. Three or five are good numbers."},
			}, nil
		}
		spec.Role = swarm.NodeRoleManager
		return &change{
			Title: "Make " + name + " a manager", Button: "Promote", Commands: equivalentCommand("node", "promote", name), Said: name + " becomes a manager",
			Notes: []string{"It will hold the whole state of the swarm. Three or five managers are good numbers."},
		}, nil
	})
}

func setLabels(ctx context.Context, v *visit) (*change, error) {
	return v.updateNode(ctx, func(spec *swarm.NodeSpec, name string) (*change, error) {
		from := labelLines(spec.Labels)
		lines, err := trimLabels(linesOf(v.content("labels")))
		if err != nil {
			return nil, err
		}
		spec.Labels = listEdit{added: lines}.onMap(nil)
		to := labelLines(spec.Labels)
		flags := compareLists(from, to, keyOf).flags("--label")
		if len(flags) == 0 {
			return nil, errs.Invalidf("the labels are as they were")
		}
		return &change{
			Title: "Change the labels of " + name, Button: "Change", Commands: equivalentCommand(append(append([]string{"node", "update"}, flags...), name)...),
			Notes: []string{"Tasks whose constraints the node no longer meets move to other nodes."}, Said: "The labels of " + name + " are changed",
		}, nil
	})
}

func removeNode(ctx context.Context, v *visit) (*change, error) {
	r, err := v.API.NodeInspect(ctx, v.PathValue("id"), client.NodeInspectOptions{})
	if err != nil {
		return nil, err
	}
	name := cmp.Or(r.Node.Description.Hostname, r.Node.ID)
	var volumes []skepapi.NodeVolume
	_ = v.get(ctx, "/skep/volumes", nil, &volumes) // without the list, the plan names no volumes
	notes := advice.KeptOn(volumes, r.Node.ID, r.Node.Status.State == swarm.NodeStateDown)
	if len(notes) > 0 {
		notes = append([]string{advice.KeptHeading(name)}, notes...)
	}
	if r.Node.Spec.Labels[labels.SSH] != "" { // `node add` has opened the firewalls, and only a login can close them
		notes = append(notes, "Firewalls on the other nodes keep admitting "+r.Node.Status.Addr+
			". To delete those rules too, remove the node with the command below instead.")
	}
	return &change{
		Title: "Remove " + name, Button: "Remove", Danger: true, Commands: equivalentCommand("node", "rm", name),
		Said: name + " is removed", URL: Path + "nodes",
		Notes: append(notes, "A host that comes back has to join again."),
		apply: func(ctx context.Context) ([]string, error) {
			_, err := v.API.NodeRemove(ctx, r.Node.ID, client.NodeRemoveOptions{})
			return nil, err
		},
	}, nil
}

// showJoin shows the commands by which hosts join the swarm. They contain its tokens, so they are
// only shown on request.
func showJoin(ctx context.Context, v *visit) (*change, error) {
	r, err := v.API.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return nil, err
	}
	info, err := v.info(ctx)
	if err != nil {
		return nil, err
	}
	address := info.Swarm.NodeAddr + ":2377"
	if all, err := v.nodes(ctx); err == nil {
		for _, n := range all {
			if n.ID == info.Swarm.NodeID && n.ManagerStatus != nil {
				address = n.ManagerStatus.Addr
			}
		}
	}
	tokens := r.Swarm.JoinTokens
	if tokens.Worker == "" { // the API leaves the tokens out for limited clients
		return nil, errs.Deniedf("adding a node needs the role admin for the whole swarm")
	}
	return &change{
		Title: "Add a node",
		Notes: []string{fmt.Sprintf("Install skep on the host and run one of these commands there. It has to reach %s.", address)},
		Commands: []labelled{
			{"A worker runs tasks:", commandLine("swarm", "join", "--token", tokens.Worker, address)},
			{"A manager also decides for the swarm:", commandLine("swarm", "join", "--token", tokens.Manager, address)},
		},
	}, nil
}
