package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// drainProgress is what a drained node still has.
type drainProgress struct {
	Tasks   int
	Gateway bool   // it runs here, and stays in a drain
	Moving  bool   // a move of volumes from the node has not ended
	Volumes string // the kept volumes that are still here, each with its services
	Failure string // why the newest move of one of these volumes has failed
	Err     string // why the tasks, the volumes or their moves are not known
}

// UnderWay reports whether tasks or data are still leaving the node.
func (p *drainProgress) UnderWay() bool { return p != nil && (p.Tasks > 0 || p.Moving) }

// progressOfDrain returns what a node still has, or nil if it is not drained.
func progressOfDrain(ctx context.Context, s *source, n swarm.Node) *drainProgress {
	if n.Spec.Availability != swarm.NodeAvailabilityDrain {
		return nil
	}

	tasks, errTasks := s.tasksOf(ctx, "node", n.ID)
	volumes, errVolumes := s.nodeVolumes(ctx)
	moves, errMoves := s.moves(ctx)
	p := &drainProgress{}
	if err := cmp.Or(errTasks, errVolumes, errMoves); err != nil {
		p.Err = message(err)
	}

	for _, t := range tasks {
		if withTag(t.Image) == cluster.GatewayImage+":latest" {
			p.Gateway = p.Gateway || t.Running
		} else if t.Running || t.Current && t.Mark == overview.Busy {
			p.Tasks++
		}
	}

	isKeptHere := func(o skepapi.NodeVolume) bool { return o.Kept && o.NodeID == n.ID }
	p.Volumes = listVolumes(volumes, isKeptHere)

	for _, m := range moves {
		if m.FromID != n.ID {
			continue
		}

		p.Moving = p.Moving || !m.ended()
		stillHere := slices.ContainsFunc(volumes, func(o skepapi.NodeVolume) bool { return isKeptHere(o) && m.has(o.Name) })
		if m.Phase == cluster.TransferFailed && stillHere {
			p.Failure = m.Err
		}
	}

	return p
}

// listVolumes lists the volumes for which match returns true, each with its services.
func listVolumes(all []skepapi.NodeVolume, match func(skepapi.NodeVolume) bool) string {
	var names []string
	for _, o := range all {
		if match(o) {
			names = append(names, nameWithServices(o))
		}
	}

	return strings.Join(names, ", ")
}

// nameWithServices returns a text such as "orders (shop_db)".
func nameWithServices(o skepapi.NodeVolume) string {
	name := cmp.Or(o.Directory, o.Name)
	if len(o.Services) == 0 {
		return name
	}

	return name + " (" + joinNames(o.Services) + ")"
}

// drainPlan predicts what the drain of a node does.
type drainPlan struct{ overview.Drain }

// planDrain reads what a drain would affect. A drain does not depend on these lists, so errors are ignored.
func planDrain(ctx context.Context, s *source, nodeID string) (p drainPlan) {
	p.NodeID = nodeID
	p.Nodes, _ = s.nodes(ctx)
	p.Services, _ = s.services(ctx)
	p.Tasks, _ = s.listTasks(ctx, "node", nodeID)
	p.Volumes, _ = s.nodeVolumes(ctx)

	return p
}

// volumes lists the node's volumes whose OnDrain has the given value, without those that cannot move.
func (p drainPlan) volumes(onDrain string) string {
	return listVolumes(p.Volumes, func(o skepapi.NodeVolume) bool {
		return o.NodeID == p.NodeID && o.OnDrain == onDrain && o.DrainObstacle == ""
	})
}

// notes says which services and volumes move.
func (p drainPlan) notes() (notes []string) {
	if services := p.Moved(); len(services) > 0 {
		notes = append(notes, "These services move to other nodes: "+joinNames(services)+".")
	}
	if volumes := p.volumes(skepapi.DrainMoves); volumes != "" {
		notes = append(notes, "These volumes move with their services: "+volumes+".")
	}

	return append(notes, "The node gets no new tasks. Its page shows what is still there.")
}

// warnings says which services stop, and which data stays on the node. It returns "" if there are none.
func (p drainPlan) warnings() string {
	var warnings []string
	if stopped := p.Warning(); stopped != "" {
		warnings = append(warnings, stopped)
	}

	for _, o := range p.Volumes {
		if o.NodeID == p.NodeID && o.DrainObstacle != "" {
			warnings = append(warnings, "The volume "+nameWithServices(o)+" cannot move, so its service stays: "+o.DrainObstacle+".")
		}
	}
	if volumes := p.volumes(skepapi.DrainLeaves); volumes != "" {
		warnings = append(warnings, "A drain leaves the data of these volumes behind, and their services start elsewhere without it: "+
			volumes+". 'skep service update --keep-data' before the drain takes the data along.")
	}
	if directories := p.volumes(skepapi.DrainStays); directories != "" {
		warnings = append(warnings, "A drain does not move these directories, so their services stay: "+directories+".")
	}

	return strings.Join(warnings, " ")
}
