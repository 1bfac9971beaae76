package top

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// cpu and memory return cells for the use of resources of the object with an id. If it is not known, the cell is empty
// and has the value -1, so that it sorts below all others.
func (d *data) cpu(id string) cell {
	a, known := d.used[id]
	if !known {
		return cell{value: -1}
	}
	return cell{cores(a.cpu), a.cpu}
}

func (d *data) memory(id string) cell {
	a, known := d.used[id]
	if !known {
		return cell{value: -1}
	}
	return cell{size(a.memory), a.memory}
}

var serviceColumns = []column{{"NAME", false}, {"REPLICAS", true}, {"CPU", true}, {"MEMORY", true}, {"STATUS", false}, {"IMAGE", false}, {"PORTS", false}}

// serviceRows returns the services of a stack, or all.
func (d *data) serviceRows(stack string) (rows []row) {
	for _, s := range d.services {
		if stack != "" && s.Spec.Labels[cluster.LabelStack] != stack {
			continue
		}
		st := overview.ServiceOf(s, d.explaining[s.ID], d.problems)
		r := row{id: s.ID, name: plain(s.Spec.Name), bad: st.Mark == overview.Bad}
		replicas := cell{st.Tasks, float64(cmp.Or(s.ServiceStatus, &swarm.ServiceStatus{}).RunningTasks)}
		var ports []string
		for _, p := range s.Endpoint.Ports {
			ports = append(ports, fmt.Sprintf("%d→%d/%s", p.PublishedPort, p.TargetPort, p.Protocol))
		}
		r.cells = []cell{
			text(r.name), replicas, d.cpu(s.ID), d.memory(s.ID), text(cmp.Or(st.Why, st.Word)), text(st.Image),
			text(strings.Join(ports, " ")),
		}
		rows = append(rows, r)
	}
	byName(rows)
	return rows
}

func byName(rows []row) {
	slices.SortFunc(rows, func(a, b row) int { return cmp.Or(strings.Compare(a.name, b.name), strings.Compare(a.id, b.id)) })
}

var taskColumns = []column{{"TASK", false}, {"NODE", false}, {"STATE", false}, {"SINCE", true}, {"CPU", true}, {"MEMORY", true}, {"ERROR", false}}

// taskRows returns the loaded tasks, those that should run first.
func (d *data) taskRows(now time.Time) (rows []row) {
	specs, hosts := map[string]swarm.ServiceSpec{}, map[string]string{}
	for _, s := range d.services {
		specs[s.ID] = s.Spec
	}
	for _, n := range d.nodes {
		hosts[n.ID] = n.Description.Hostname
	}
	tasks := slices.Clone(d.tasks)
	past := func(t swarm.Task) int {
		if overview.Current(t) {
			return 0
		}
		return 1
	}
	slices.SortFunc(tasks, func(a, b swarm.Task) int {
		return cmp.Or(past(a)-past(b), strings.Compare(specs[a.ServiceID].Name, specs[b.ServiceID].Name), a.Slot-b.Slot, b.CreatedAt.Compare(a.CreatedAt))
	})
	for _, t := range tasks {
		st, since := overview.TaskOf(t, specs[t.ServiceID], hosts[t.NodeID]), now.Sub(t.Status.Timestamp)
		rows = append(rows, row{id: t.ID, name: st.Name, bad: st.Current && st.Mark == overview.Bad, cells: []cell{
			text(st.Name), text(hosts[t.NodeID]), text(st.Word), {age(since), -since.Seconds()}, d.cpu(t.ID), d.memory(t.ID), text(st.Why),
		}})
	}
	return rows
}

var nodeColumns = []column{{"NAME", false}, {"STATUS", false}, {"AVAILABILITY", false}, {"ROLE", false}, {"CPU", true}, {"MEMORY", true}, {"ADDRESS", false}, {"ENGINE", false}}

func (d *data) nodeRows() (rows []row) {
	for _, n := range d.nodes {
		st := overview.NodeOf(n, d.problems)
		resources := n.Description.Resources
		cpus, memory := float64(resources.NanoCPUs)/1e9, float64(resources.MemoryBytes)
		rows = append(rows, row{
			id: n.ID, name: st.Name, bad: st.Mark == overview.Bad,
			cells: []cell{text(st.Name), text(st.Word), text(string(n.Spec.Availability)), text(st.Role), withTotal(d.cpu(n.ID), fmt.Sprintf("%.0f", cpus)),
				withTotal(d.memory(n.ID), size(memory)), text(n.Status.Addr), text(n.Description.Engine.EngineVersion)},
		})
	}
	byName(rows)
	return rows
}

// withTotal appends a host's capacity to a cell with its usage, as USED/TOTAL.
func withTotal(used cell, total string) cell {
	used.text = cmp.Or(used.text, "-") + "/" + total
	return used
}

var stackColumns = []column{{"STACK", false}, {"SERVICES", true}, {"TASKS", true}, {"CPU", true}, {"MEMORY", true}}

func (d *data) stackRows() (rows []row) {
	type sum struct {
		overview.Stack
		amount
	}
	stacks := map[string]sum{}
	for _, s := range d.services {
		name := s.Spec.Labels[cluster.LabelStack]
		if name == "" {
			continue
		}
		stack, used := stacks[name], d.used[s.ID]
		stack.Add(s, overview.ServiceOf(s, d.explaining[s.ID], d.problems))
		stack.cpu, stack.memory = stack.cpu+used.cpu, stack.memory+used.memory
		stacks[name] = stack
	}
	for _, name := range slices.Sorted(maps.Keys(stacks)) {
		stack := stacks[name]
		rows = append(rows, row{id: name, name: name, bad: stack.Mark == overview.Bad, cells: []cell{
			text(name), {fmt.Sprint(stack.Services), float64(stack.Services)}, {fmt.Sprintf("%d/%d", stack.Running, stack.Wanted), float64(stack.Running)},
			{cores(stack.cpu), stack.cpu}, {size(stack.memory), stack.memory},
		}})
	}
	return rows
}

var containerColumns = []column{{"NAME", false}, {"STATUS", false}, {"CPU", true}, {"MEMORY", true}, {"IMAGE", false}, {"PORTS", false}}

func (d *data) containerRows() (rows []row) {
	for _, c := range d.containers {
		name := short(c.ID)
		if len(c.Names) > 0 {
			name = strings.TrimPrefix(c.Names[0], "/")
		}
		var ports []string
		for _, p := range c.Ports {
			if p.PublicPort > 0 && !slices.Contains(ports, fmt.Sprintf("%d→%d/%s", p.PublicPort, p.PrivatePort, p.Type)) {
				ports = append(ports, fmt.Sprintf("%d→%d/%s", p.PublicPort, p.PrivatePort, p.Type))
			}
		}
		bad := c.State == container.StateRestarting || c.State == container.StateDead || c.Health != nil && c.Health.Status == container.Unhealthy
		rows = append(rows, row{id: c.ID, name: name, bad: bad, cells: []cell{
			text(name), text(c.Status), d.cpu(c.ID), d.memory(c.ID), text(overview.ShortImage(c.Image)), text(strings.Join(ports, " ")),
		}})
	}
	byName(rows)
	slices.SortStableFunc(rows, func(a, b row) int { return strings.Compare(statusPrefix(b), statusPrefix(a)) })
	return rows
}

// statusPrefix returns the first two letters of a container's status. Those of running containers, "Up", sort last, so
// the reverse order puts them first.
func statusPrefix(r row) string { return r.cells[1].text[:min(2, len(r.cells[1].text))] }

var eventColumns = []column{{"TIME", false}, {"TYPE", false}, {"EVENT", false}, {"NAME", false}, {"DETAILS", false}}

// eventRows returns events, the latest first.
func eventRows(all []events.Message) (rows []row) {
	for _, e := range slices.Backward(all) {
		attrs := e.Actor.Attributes
		var details []string
		for _, key := range slices.Sorted(maps.Keys(attrs)) {
			// Keys with a dot, such as those of most labels, are skipped. The name has its own column.
			if key != "name" && !strings.Contains(key, ".") && attrs[key] != "" {
				details = append(details, key+"="+attrs[key])
			}
		}
		rows = append(rows, row{id: fmt.Sprint(e.TimeNano, e.Actor.ID, e.Action), cells: []cell{
			text(time.Unix(0, e.TimeNano).Format(time.TimeOnly)), text(string(e.Type)), text(string(e.Action)),
			text(cmp.Or(attrs["name"], short(e.Actor.ID))), text(strings.Join(details, " ")),
		}})
	}
	return rows
}

var problemColumns = []column{{"PROBLEM", false}, {"REASON", false}}

// problemRows returns a row for each cause of what is wrong. Notes come last.
func (d *data) problemRows(findings []skepapi.Finding) []row {
	all := d.problems.WithHost(d.nodes, d.info, findings)
	for _, svc := range d.services {
		s := overview.ServiceOf(svc, d.explaining[svc.ID], d.problems)
		if s.Mark == overview.Bad && !d.problems.OfService(svc.ID, svc.Spec.Name).Wrong() { // the daemon has no list
			all.Add(skepapi.SeverityError, cluster.Problem{Title: svc.Spec.Name, Reason: s.Tasks + " tasks: " + s.Why})
		}
	}
	var rows, notes []row
	for _, p := range all.Incidents() {
		reason := p.Reason
		for _, c := range p.Consequences {
			reason += ". " + c.Title
		}
		r := row{id: p.Title + reason, name: plain(p.Title), cells: []cell{text(p.Title), text(strings.TrimSuffix(reason+" → "+p.Advice, " → "))}}
		if r.bad = p.Severity != skepapi.SeverityNote; r.bad {
			rows = append(rows, r)
		} else {
			notes = append(notes, r)
		}
	}
	return append(rows, notes...)
}
