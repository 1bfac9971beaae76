package translate

import (
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Eligible returns the nodes that are not drained and meet the constraints of a service, even if they are down now.
func Eligible(spec *swarm.ServiceSpec, nodes []swarm.Node) ([]swarm.Node, error) {
	constraints, err := cluster.ParseConstraints(cluster.ConstraintsOf(spec))
	return slices.DeleteFunc(slices.Clone(nodes), func(n swarm.Node) bool {
		facts := cluster.Node{ID: n.ID, Spec: &n.Spec, Description: &n.Description, Role: n.Spec.Role}
		facts.Status.Addr = n.Status.Addr
		return n.Spec.Availability == swarm.NodeAvailabilityDrain || !cluster.MatchAll(constraints, &facts)
	}), err
}

func global(s *compose.Service) bool {
	return s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil
}

// followPath keeps a service off the nodes that lack a path which it mounts, unless its file places it or it already runs
// without that.
func (t *translator) followPath(s *compose.Service, p *hostPath, had bool) {
	having, placement := t.NodesWith[p.nodePath], s.Spec.TaskTemplate.Placement
	if t.constrained[s.Name] || global(s) {
		return
	}
	var constraints []string
	if had { // Keep the constraints of the first deploy while they hold.
		for _, c := range cluster.ConstraintsOf(t.running(s)) {
			node, only := strings.CutPrefix(c, "node.hostname==")
			node, except := strings.CutPrefix(node, "node.hostname!=")
			if slices.Contains(t.Unasked, node) && (except || len(having) == 0) || only && slices.Equal(having, []string{node}) ||
				except && len(having) > 0 && !slices.Contains(having, node) {
				constraints = append(constraints, c)
			}
		}
	} else if len(having) == 1 && len(t.Nodes)-len(t.Unasked) > 1 {
		constraints = []string{"node.hostname==" + having[0]}
	} else if len(having) > 1 {
		for _, n := range t.Nodes {
			if name := n.Description.Hostname; !slices.Contains(having, name) && !slices.Contains(t.Unasked, name) {
				constraints = append(constraints, "node.hostname!="+name)
			}
		}
	}
	if len(constraints) > 0 {
		placement.Constraints = append(placement.Constraints, constraints...)
		slices.Sort(placement.Constraints)
		placement.Constraints = slices.Compact(placement.Constraints)
		t.explain(s, "runs only on the nodes that have %s", p.nodePath)
	}
}

// keepData labels a service whose data must follow it. In files that are meant for one host, that includes the named and
// anonymous volumes which the swarm's default does not cover.
func (t *translator) keepData(s *compose.Service) {
	if global(s) || s.Spec.Labels[labels.KeepData] != "" {
		return
	}
	r, old := s.Spec.Mode.Replicated, t.running(s)
	several := r != nil && *r.Replicas > 1
	shared := slices.DeleteFunc(cluster.NamedVolumes(&s.Spec), func(m mount.Mount) bool { return strings.Contains(m.Source, "{{") })
	uncovered := several && len(shared) > 0 || t.KeepData == nil && !several && (r != nil || len(shared) > 0)
	byDefault := t.stack.ForCompose || (t.Pasted || t.Cloned) && !several && len(shared) > 0 || several && sharesStorage(t, s)
	switch {
	case slices.ContainsFunc(cluster.MountsOf(&s.Spec), func(m mount.Mount) bool { return folderOf(m) != "" || created(m) && !m.ReadOnly }):
		s.Spec.Labels[labels.KeepData] = "true"
	case t.deployed(s).KeepsData && (!several || len(shared) > 0), uncovered && (t.stack.OneNode || byDefault && old == nil):
		s.Spec.Labels[labels.KeepData], s.KeepsData = "true", true
		if len(shared) > 0 {
			t.explain(s, "volumes: kept, so its tasks run where their data is (Compose's default)")
		}
	case several && uncovered && old == nil:
		t.warn("service %s: unless the volume %s is kept, each node has its own. The label %s=true gives all replicas the same one",
			s.Name, shared[0].Source, labels.KeepData)
	}
}

// sharesStorage reports whether another service of the stack has a volume of s, so that replicas on a second node would
// miss its files.
func sharesStorage(t *translator, s *compose.Service) bool {
	return slices.ContainsFunc(t.stack.Services, func(other compose.Service) bool {
		onEveryNode := global(&other) || labels.IsOff(labels.Parse(other.Spec.Labels).KeepData)
		return other.Name != s.Name && !onEveryNode && t.shareStorage(&s.Spec, &other.Spec)
	})
}

// keepTogether labels the services that must run on one node: all with x-skep.one_node, and otherwise those that are
// connected through storage. The scheduler cannot find these itself, since the service that connects two others may be
// created last.
func (t *translator) keepTogether() {
	var members []*compose.Service
	for i := range t.stack.Services {
		switch s := &t.stack.Services[i]; {
		case global(s) || s.Spec.Labels[labels.OneNode] != "":
		case t.stack.OneNode:
			s.Spec.Labels[labels.OneNode] = "true"
		case !t.constrained[s.Name] && !spreads(s):
			members = append(members, s)
		}
	}
	for len(members) > 0 {
		group := members[:1:1]
		members = members[1:]
		for i := 0; i < len(group); i++ {
			members = slices.DeleteFunc(members, func(s *compose.Service) bool {
				shares := t.shareStorage(&s.Spec, &group[i].Spec)
				if shares {
					group = append(group, s)
				}
				return shares
			})
		}
		if len(group) > 1 {
			t.labelGroup(group)
		}
	}
}

// labelGroup sets skep.one-node on a group, unless all of its services run without that label.
func (t *translator) labelGroup(group []*compose.Service) {
	var names []string
	needed := false
	for _, s := range group {
		old := t.running(s)
		names, needed = append(names, s.Name), needed || old == nil || old.Labels[labels.OneNode] != ""
	}
	if !needed {
		return
	}
	slices.Sort(names)
	for _, s := range group {
		s.Spec.Labels[labels.OneNode] = names[0]
		t.explain(s, "shares storage, so these services run on one node: %s", strings.Join(names, ", "))
	}
}

// spreads reports whether a service is written for several nodes.
func spreads(s *compose.Service) bool {
	r, p, o := s.Spec.Mode.Replicated, s.Spec.TaskTemplate.Placement, labels.Parse(s.Spec.Labels)
	if o.KeepData != nil {
		return !*o.KeepData
	}
	return r != nil && *r.Replicas > 1 || o.Scale.Highest > 1 || len(p.Preferences) > 0
}

// systemPath matches the paths that services mount to reach their node, and not each other.
var systemPath = regexp.MustCompile(`^/((dev|etc|lib|proc|run|sys|usr|var/run|var/log)(/|$)|$)|\.sock$`)

// shareStorage reports whether two services mount the same volume on a node's disk, or write to the same
// directory. A volume without the stack's label is external and may be on a share, as may a directory in files for a swarm.
func (t *translator) shareStorage(a, b *swarm.ServiceSpec) bool {
	return shareCopy(a, b) || slices.ContainsFunc(cluster.MountsOf(a), func(m mount.Mount) bool {
		volume := cluster.OnNodeDisk(m) && m.VolumeOptions != nil && m.VolumeOptions.Labels[compose.LabelStack] != ""
		directory := created(m) || t.stack.ForCompose && m.Type == mount.TypeBind && !systemPath.MatchString(m.Source)
		return (volume || directory) && !strings.Contains(m.Source, "{{") && slices.ContainsFunc(cluster.MountsOf(b), func(other mount.Mount) bool {
			return other.Type == m.Type && other.Source == m.Source && (volume || !m.ReadOnly || !other.ReadOnly)
		})
	})
}
