package nodes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Risks says what the loss of one server would cost, the worst kinds first.
func (a *API) Risks(ctx context.Context) ([]skepapi.Risk, error) {
	return calls.Ask(ctx, a.calls, "risks", none{}, a.risks)
}

func (a *API) risks(ctx context.Context, _ none) ([]skepapi.Risk, error) {
	now, v := time.Now(), a.calls.Store.View()
	r := &riskList{now: now, v: v, all: []skepapi.Risk{}, stranded: schedule.Stranded(now, v)}
	if a.Losses != nil {
		r.losses, _ = a.Losses(ctx) // without a leader, only the backups are known
	}

	alone, routes := len(v.Nodes()) == 1, v.Routes()
	if alone {
		r.add(skepapi.RiskManagers, nil, "Add two servers with 'skep node add'.", "Everything stops: the swarm has one server.")
	} else if !sparesManager(v) {
		r.add(skepapi.RiskManagers, nil, "Keep three managers running: see 'skep node promote' and 'skep node add'.",
			"If it is a manager, nothing is deployed or replaced: the swarm has no manager to spare.")
	}
	for _, s := range v.Services() {
		tasks := replicasOf(v, s)
		if stack := store.Stacks.Get(v, s.Spec.Labels[cluster.LabelStack]); len(tasks) == 0 || stack.IsDisposable() {
			continue
		}
		if hasData := r.data(s, tasks); !hasData && !alone {
			r.placement(s, tasks)
		}
		if names := fixedNames(v, routes[s.ID]); len(names) > 0 && !alone {
			r.add(skepapi.RiskDNS, s, "Unless a load balancer or a CNAME covers it, use --records or --float of 'skep gateway update'.",
				"Clients of %s may still be sent to it: skep does not keep the DNS records.", firstOf(names))
		}
	}
	order := []skepapi.RiskKind{skepapi.RiskManagers, skepapi.RiskVolume, skepapi.RiskDNS, skepapi.RiskRoom, skepapi.RiskOneNode, skepapi.RiskOneReplica}
	slices.SortFunc(r.all, func(x, y skepapi.Risk) int {
		return cmp.Or(slices.Index(order, x.Kind)-slices.Index(order, y.Kind), cmp.Compare(x.Text, y.Text))
	})
	return r.all, nil
}

type riskList struct {
	now      time.Time
	v        store.View
	stranded map[string]schedule.Obstacle
	losses   []skepapi.Loss
	all      []skepapi.Risk
}

// add adds a risk. s is nil for one of the whole swarm.
func (r *riskList) add(kind skepapi.RiskKind, s *cluster.Service, advice, format string, args ...any) {
	risk := skepapi.Risk{Kind: kind, Text: fmt.Sprintf(format, args...), Advice: advice}
	if s != nil {
		risk.ServiceID = s.ID
	}
	r.all = append(r.all, risk)
}

// data adds the risk of the volumes that a service writes to, and reports whether it has any.
func (r *riskList) data(s *cluster.Service, tasks []*cluster.Task) bool {
	var names []string
	oldest, kept := r.now, false
	for _, t := range tasks {
		for _, u := range slot.Uses(r.v, t) {
			if kept = kept || u.Keep; u.Writes && !slot.KeepsNothing(s) {
				names = append(names, cmp.Or(u.Volume.Directory(), u.Name))
				if last := r.lastBackup(u, t.NodeID); last.Before(oldest) {
					oldest = last
				}
			}
		}
	}
	if len(names) == 0 {
		return false
	}
	list := firstOf(slices.Compact(slices.Sorted(slices.Values(names))))
	backup, advice := "skep has no backup of it", "Back it up: see docs/operate/backups.md."
	if !oldest.IsZero() {
		backup = "its last backup is " + strings.ToLower(units.HumanDuration(r.now.Sub(oldest))) + " old"
		advice = "Back it up more often, or replicate it: see docs/operate/availability.md."
	}

	loss := r.lossOf(s)
	if loss.Source == cluster.FromStandby {
		backup = fmt.Sprintf("its standby on %s is %s old", loss.Standby, time.Duration(loss.Seconds)*time.Second)
		advice = "'skep node recover " + loss.Node + "' then starts it there."
	}
	if loss.Automatic {
		advice = "It then starts there by itself, after three minutes."
	}
	if loss.Reason != "" {
		advice += " It could be safer: " + loss.Reason + "."
	}

	switch node := r.v.Node(tasks[0].NodeID).Hostname(); {
	case !onOneNode(tasks):
		r.add(skepapi.RiskVolume, s, "A replicated database needs nothing more than its own backups. Otherwise: "+advice,
			"Unless %s replicates its data (%s), it loses that of one replica; %s.", s.Spec.Name, list, backup)
	case kept || len(r.v.Nodes()) == 1 || r.stranded[tasks[0].ID].Reason != "":
		r.add(skepapi.RiskVolume, s, advice, "%s stops with %s, which has its data (%s); %s.", s.Spec.Name, node, list, backup)
	default:
		r.add(skepapi.RiskVolume, s, "Set the label "+labels.KeepData+"=true. "+advice,
			"%s starts elsewhere without its data on %s (%s); %s.", s.Spec.Name, node, list, backup)
	}
	return true
}

// lossOf returns the worst loss of a service's kept volumes, or a zero one.
func (r *riskList) lossOf(s *cluster.Service) (worst skepapi.Loss) {
	for _, l := range r.losses {
		if slices.Contains(l.ServiceIDs, s.ID) && (worst.Node == "" || l.At.Before(worst.At)) {
			worst = l
		}
	}

	return worst
}

// lastBackup returns the time of the newest good backup or dump of a volume on a node, or zero.
func (r *riskList) lastBackup(u slot.Use, nodeID string) (last time.Time) {
	id := u.Volume.IDOn(nodeID)
	same := func(x cluster.TransferVolume) bool { return x.ID == "" && x.Name == u.Name || x.ID != "" && x.ID == id }
	for _, b := range store.Backups.List(r.v) {
		if b.State == cluster.BackupDone && b.Stored() && b.Suspect == "" && b.Time().After(last) && slices.ContainsFunc(b.Sources(), same) {
			last = b.Time()
		}
	}
	return last
}

// placement adds the risk that follows from where the replicas of a service run, and where else they could.
func (r *riskList) placement(s *cluster.Service, tasks []*cluster.Task) {
	name, together := s.Spec.Name, onOneNode(tasks)
	for _, t := range tasks {
		if o, found := r.stranded[t.ID]; found && (o.NoRoom || together) {
			r.add(skepapi.RiskRoom, s, "Add a server, or loosen its reservations and constraints.",
				"%s finds no other node for its replica on %s: %s.", name, r.v.Node(t.NodeID).Hostname(), o.Reason)
			return
		}
	}
	switch node := r.v.Node(tasks[0].NodeID).Hostname(); {
	case !together:
	case slot.InGroup(s), tasks[0].Slot == 0, slices.ContainsFunc(slot.Uses(r.v, tasks[0]), func(u slot.Use) bool { return u.Keep }):
		r.add(skepapi.RiskOneNode, s, "See its volumes, its constraints and the label "+labels.OneNode+".", "%s is tied to %s, and stops with it.", name, node)
	case len(tasks) == 1 && s.Options().Fence > 0:
		r.add(skepapi.RiskOneReplica, s, "A shorter "+labels.Fence+" shortens that.", "%s is down until its fence of %v has passed.", name, s.Options().Fence)
	case len(tasks) == 1:
		r.add(skepapi.RiskOneReplica, s, "Run two replicas, if the program allows that.", "%s is down until its only replica has started elsewhere.", name)
	default:
		r.add(skepapi.RiskOneNode, s, "Spread them with the label "+labels.Rebalance+"=1.", "%s has all its %d replicas on %s.", name, len(tasks), node)
	}
}

// sparesManager reports whether a majority of the managers is up without one of them.
func sparesManager(v store.View) bool {
	all, up := 0, 0
	for _, n := range v.Nodes() {
		if n.Manager != nil {
			if all++; !n.Down() || n.RebootOrdered() {
				up++
			}
		}
	}
	return up-1 > all/2
}

// replicasOf returns a task for each replica of a service that has a node. It returns nil for jobs.
func replicasOf(v store.View, s *cluster.Service) (tasks []*cluster.Task) {
	for _, pl := range slot.Places(v.TasksOf(s.ID)) {
		if wanted := pl.Wanted(); len(wanted) > 0 && v.Node(wanted[0].NodeID) != nil && !slot.RunsToEnd(s) {
			tasks = append(tasks, wanted[0])
		}
	}
	return tasks
}

func onOneNode(tasks []*cluster.Task) bool {
	return !slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return t.NodeID != tasks[0].NodeID })
}

// fixedNames returns the host names of a service whose addresses do not follow the healthy nodes.
func fixedNames(v store.View, routes *route.Service) (names []string) {
	if routes == nil || v.Gateway() == nil {
		return nil
	}
	settings := store.GatewaySettings(v)
	for _, r := range routes.Routes {
		hosts, _ := r.Rule.Hosts()
		names = append(names, hosts...)
	}
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(names))), func(name string) bool {
		return len(settings.Floats) > 0 || slices.ContainsFunc(settings.Records, func(record string) bool {
			domain, wildcard := strings.CutPrefix(record, "*")
			return name == record || wildcard && strings.HasSuffix(name, domain)
		})
	})
}
