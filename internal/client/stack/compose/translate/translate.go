// Package translate gives a Compose project its meaning on several hosts. It is the step between the reader and the
// plan, and decides what depends on the swarm and on the project's folder. It reads no files and sends no requests.
package translate

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/stackcopy"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Facts is what a translation knows of the swarm and of this computer.
type Facts struct {
	Services []swarm.Service   // of the stack
	Deployed []compose.Service // of its revisions: the live one, and then the newest first
	Failed   bool              // the live revision has failed
	KeepData *bool             // the swarm's label skep.keep-data, or nil
	Nodes    []swarm.Node
	Volumes  []skepapi.NodeVolume
	Seal     *cluster.Seal // nil unless the stack is sealed
	Stored   skepapi.DeployInput
	// Pasted and Cloned say that the files are from the dashboard, or from a commit.
	Pasted, Cloned bool
	AcceptedSeeds  []string // see cluster.StackFollow
	// Limited means that the client is no admin or that the stack is sealed, so that the nodes' paths are not asked for.
	Limited bool

	NodesWith map[string][]string // the host names of the nodes that have a path
	Unasked   []string            // the host names of the nodes whose paths are not known
	Computer  Computer
}

// Computer has the project's files. It is only asked about the paths that the swarm does not decide. In skip, paths are
// relative to source.
type Computer interface {
	// Survey describes a path.
	Survey(path compose.Path, skip []string) (survey.Content, error)
	// Pack returns m with the files of a path: a volume is filled with them, and any other mount is replaced.
	Pack(path compose.Path, skip []string, m mount.Mount) (mount.Mount, error)
}

// KeepsOwners reports whether the uploads of a stack have the owners of their files. Unless the Compose files choose, a
// new stack keeps them, and an existing one stays as it was last deployed.
func (f Facts) KeepsOwners(stack *compose.Stack) bool {
	if stack.Owners != "" {
		return stack.Owners == compose.KeepOwners
	}
	return len(f.Deployed) == 0 || f.Deployed[0].OwnersKept
}

// Result has what the user must know of a translation.
type Result struct {
	Warnings []string
	Ignored  []string // the fields that have no effect, such as "services.web.devices"
}

type translator struct {
	Facts
	Result
	stack *compose.Stack
	// constrained has the services whose files have constraints, by name.
	constrained map[string]bool
	paths       []*hostPath // each after those that contain it
}

// Stack changes a stack from the reader to the one that the swarm should run. It returns an error if it cannot tell
// whether a path has configuration or data.
func Stack(stack *compose.Stack, facts Facts) (Result, error) {
	t := &translator{Facts: facts, stack: stack, constrained: map[string]bool{}}
	if err := t.applyStored(); err != nil {
		return t.Result, err
	}
	if t.Seal != nil {
		t.fitSeal()
	}
	for i := range stack.Services {
		s := &stack.Services[i]
		if err := t.prefixVolumes(s); err != nil {
			return t.Result, err
		}
		s.OwnersKept = t.KeepsOwners(stack)
		t.constrained[s.Name] = len(s.Spec.TaskTemplate.Placement.Constraints) > 0
		t.addAliases(s)
		t.grantRights(s)
		t.letEnd(s)
		t.useNameAsHostname(s)
	}
	if err := t.decidePaths(); err != nil {
		return t.Result, err
	}
	for i := range stack.Services {
		if err := t.replaceMounts(&stack.Services[i]); err != nil {
			return t.Result, err
		}
		t.keepData(&stack.Services[i])
		t.chooseOrder(&stack.Services[i])
	}
	t.addBackups()
	t.keepTogether()
	return t.Result, nil
}

// applyStored gives the stack its host name, and makes it a preview or an isolated copy if it is one.
func (t *translator) applyStored() error {
	if t.Seal != nil && t.Seal.ClosedCopy {
		stackcopy.Close(t.stack)
		return nil
	}
	if t.Stored.Preview == nil {
		t.applySiteExtension()
		return t.addSite()
	}
	t.renameHosts()
	t.applySiteExtension()
	err := t.addSite()
	for i := range t.stack.Services {
		t.fitPreview(&t.stack.Services[i])
	}
	return err
}

// addBackups gives the stack's schedule to the services that write to a volume and have none.
func (t *translator) addBackups() {
	if t.Stored.Backup == "" {
		return
	}
	covered := false
	for i := range t.stack.Services {
		s := &t.stack.Services[i]
		if s.Spec.Labels[labels.Backup] == "" && HasData(s) {
			s.Spec.Labels[labels.Backup] = t.Stored.Backup
			t.explain(s, "backups of the stack: %s", t.Stored.Backup)
		}
		covered = covered || s.Spec.Labels[labels.Backup] != ""
	}
	if !covered {
		t.warn("nothing is backed up, because the files give no service a volume")
	}
}

// HasData reports whether a service writes to a volume. Paths of the project count only after Stack has made them volumes.
func HasData(s *compose.Service) bool { return cluster.WritesToVolume(&s.Spec) }

func (t *translator) warn(format string, args ...any) {
	if w := fmt.Sprintf(format, args...); !slices.Contains(t.Warnings, w) {
		t.Warnings = append(t.Warnings, w)
	}
}

func (t *translator) explain(s *compose.Service, format string, args ...any) {
	t.stack.Explain("service", s.Spec.Name, format, args...)
}

// origin says where the project's files are, for messages.
func (t *translator) origin() string {
	if t.Cloned {
		return "in the commit"
	}
	return "on this computer"
}

// running returns the spec that a service has in the swarm, or nil.
func (t *translator) running(s *compose.Service) *swarm.ServiceSpec {
	for i := range t.Services {
		if spec := &t.Services[i].Spec; spec.Name == s.Spec.Name && spec.TaskTemplate.ContainerSpec != nil {
			return spec
		}
	}
	return nil
}

// deployed returns a service as it was last deployed, or the zero value.
func (t *translator) deployed(s *compose.Service) compose.Service {
	if i := slices.IndexFunc(t.Deployed, func(d compose.Service) bool { return d.Name == s.Name }); i >= 0 {
		return t.Deployed[i]
	}
	return compose.Service{}
}

// addAliases gives a service the names of container_name and links. Managers refuse a limited client such names in a
// network that it shares with others.
func (t *translator) addAliases(s *compose.Service) {
	for i := range s.Spec.TaskTemplate.Networks {
		n := &s.Spec.TaskTemplate.Networks[i]
		own := slices.ContainsFunc(t.stack.Networks, func(o network.CreateRequest) bool { return o.Name == n.Target })
		for _, alias := range s.Aliases {
			switch {
			case !container.NetworkMode(n.Target).IsUserDefined() || slices.Contains(n.Aliases, alias) || alias == s.Spec.Name:
			case t.Limited && !own:
				t.warn("service %s: the name %s does not resolve in the external network %s: add it to its aliases there", s.Name, alias, n.Target)
			default:
				n.Aliases = append(n.Aliases, alias)
			}
		}
	}
}

// useNameAsHostname sets the host name of a task to the name of its service if its command listens on that name, which
// under Compose leads to the container itself. That holds only for a service with one task. An existing service gets the
// host name only after a failed deploy.
func (t *translator) useNameAsHostname(s *compose.Service) {
	c, old := s.Spec.TaskTemplate.ContainerSpec, t.running(s)
	worksWithout := old != nil && old.TaskTemplate.ContainerSpec.Hostname != s.Name && !t.Failed
	if c.Hostname != "" || t.taskCount(s) != 1 || worksWithout {
		return
	}
	// The pattern matches NAME:PORT, and NAME as the value of an option such as --bind or --host.
	address := regexp.MustCompile(`(^|[\s=]|//)` + regexp.QuoteMeta(s.Name) + `:\d+(\s|,|$)|(?i:(bind|listen|host|addr)\S*[\s=])` + regexp.QuoteMeta(s.Name) + `(\s|$)`)
	if address.MatchString(strings.Join(slices.Concat(c.Command, c.Args), " ")) {
		c.Hostname = s.Name
		t.explain(s, "command: it has the service's name as an address, so that is the host name of its task")
	}
}

// rights has, for each label of compose.Service.Rights, the value that nodes need in skep.allow and what follows without it.
var rights = map[string]struct{ permission, consequence string }{
	labels.Privileged: {labels.AllowPrivileged, "its tasks have no more rights than other containers"},
	labels.Devices:    {labels.AllowDevices, "its tasks do not have these devices"},
	labels.PID:        {labels.AllowHost, "its tasks do not see the processes of their host"},
	labels.IPC:        {labels.AllowHost, "its tasks do not share memory with their host"},
	labels.UTS:        {labels.AllowHost, "its tasks do not have the name of their host"},
}

// grantRights honours privileged and the like, unless that would keep the service off one of its nodes.
func (t *translator) grantRights(s *compose.Service) {
	own, old := s.Spec.TaskTemplate.ContainerSpec.Labels, t.running(s)
	for _, label := range slices.Sorted(maps.Keys(s.Rights)) {
		field, right := strings.TrimPrefix(label, "skep."), rights[label]
		nodes, _ := Eligible(&s.Spec, t.Nodes) // the managers refuse invalid constraints
		allowed := !t.Limited && len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n swarm.Node) bool {
			return cluster.MissingPermission(&n.Description, []string{right.permission}) != ""
		})
		switch {
		case own[label] != "":
		case t.Seal != nil:
			t.Ignored = append(t.Ignored, "services."+s.Name+"."+field)
			t.warn("service %s: %s is ignored, because the stack is sealed: %s", s.Name, field, right.consequence)
		case allowed || old != nil && old.TaskTemplate.ContainerSpec.Labels[label] != "":
			own[label] = s.Rights[label]
			t.explain(s, "%s: the label %s", field, label)
		default:
			t.Ignored = append(t.Ignored, "services."+s.Name+"."+field)
			t.warn("service %s: %s is ignored: %s. It works for admins if the daemon of each node that can run the service has the label %s=%s",
				s.Name, field, right.consequence, labels.Allow, right.permission)
		}
	}
}

// letEnd makes exit code 0 final for a new service that looks like a one-shot, as it is in Compose. Files that are
// written for a swarm may rely on its restart.
func (t *translator) letEnd(s *compose.Service) {
	if route.Wanted(s.Spec.Labels) { // it is a server, even without ports
		s.OneShot = false
	} else if s.MayEnd && (t.deployed(s).OneShot || t.stack.ForCompose && (t.running(s) == nil || t.Failed)) {
		s.OneShot, s.Spec.TaskTemplate.RestartPolicy = true, &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure}
		t.explain(s, "no restart: not restarted after exit code 0, but after a failure or the loss of its node (Compose's default)")
	} else if s.MayEnd && t.running(s) == nil {
		t.explain(s, `no restart: restarted even after exit code 0 (a swarm's default); restart: "no" lets it end`)
	}
}
