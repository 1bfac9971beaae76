package deploy

import (
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// State has the objects of a stack that exist in the swarm.
type State struct {
	Services   []swarm.Service
	FailedJobs map[string]bool // jobs whose last run has failed, by id
	Ended      map[string]bool // services that restart only after failures and have a completed replica, by id
	Networks   []network.Summary
	Secrets    []Payload
	Configs    []Payload
	Revisions  []Revision // the newest last

	// ReadData sets these.
	Volumes []skepapi.NodeVolume
	tasks   map[string][]swarm.Task // of all specs, by the id of their service
	readAt  time.Time
	// Restores are the backups that a rollback with data restores.
	Restores []cluster.Backup

	oneOffs      []swarm.ServiceSpec // of one-off commands, which keep their networks, secrets and configs
	Sealed       bool                // only set for the plan of a deploy
	Hidden       bool                // the client may not read the revisions
	NetworkNames map[string]string   // of all networks, by id
}

// Payload is an existing secret or config.
type Payload struct {
	ID      string
	Version swarm.Version
	Name    string
	Labels  map[string]string
	Sum     string            // checksum of the content; "" if it is not known
	claims  map[string]string // see the function claims
	created time.Time
}

// Labels of skep's stacks, in addition to Docker's.
const (
	labelSum      = labels.StackSum      // checksum of a secret's or config's content
	LabelRevision = labels.StackRevision // number of the revision that a config stores
)

// OfStack returns the filter for the objects of a stack.
func OfStack(name string) client.Filters {
	return make(client.Filters).Add("label", compose.LabelStack+"="+name)
}

// Read returns the objects of a stack from the swarm.
func Read(ctx context.Context, api client.APIClient, stack string) (*State, error) {
	s := &State{}
	var jobs client.ServiceListResult
	var networks client.NetworkListResult
	var secrets client.SecretListResult
	var configs client.ConfigListResult
	err := Concurrently(func() error {
		services, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: OfStack(stack), Status: true})
		if s.Services = services.Items; err != nil {
			return err
		}
		return s.readEnded(ctx, api, stack)
	}, func() (err error) {
		if jobs, err = api.ServiceList(ctx, client.ServiceListOptions{Filters: make(client.Filters).Add("label", labels.OneOff)}); err == nil {
			networks, err = api.NetworkList(ctx, client.NetworkListOptions{})
		}
		return err
	}, func() (err error) {
		if secrets, err = api.SecretList(ctx, client.SecretListOptions{Filters: OfStack(stack)}); err == nil {
			configs, err = api.ConfigList(ctx, client.ConfigListOptions{Filters: OfStack(stack)})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, job := range jobs.Items {
		if slices.ContainsFunc(s.Services, func(s swarm.Service) bool { return s.ID == CommandOf(job) }) {
			s.oneOffs = append(s.oneOffs, job.Spec)
		}
	}
	for _, x := range secrets.Items {
		s.Secrets = append(s.Secrets, Payload{x.ID, x.Version, x.Spec.Name, withoutAuthor(x.Spec.Labels), x.Spec.Labels[labelSum], claims(x.Spec.Labels), x.CreatedAt})
	}
	for _, x := range configs.Items {
		if x.Spec.Labels[LabelRevision] == "" {
			s.Configs = append(s.Configs, Payload{x.ID, x.Version, x.Spec.Name, withoutAuthor(x.Spec.Labels), ConfigSum(x.Spec.Data), claims(x.Spec.Labels), x.CreatedAt})
			continue
		}
		s.Hidden = s.Hidden || len(x.Spec.Data) == 0
		if r, err := ParseRevision(x); err == nil { // ignore configs that are not skep's
			s.Revisions = append(s.Revisions, r)
		}
	}
	slices.SortFunc(s.Revisions, func(a, b Revision) int { return a.Number - b.Number })
	return s, s.setNetworks(ctx, api, stack, networks.Items)
}

// ReadNetworks sets Networks and NetworkNames. If stack is empty, it sets only NetworkNames.
func (s *State) ReadNetworks(ctx context.Context, api client.APIClient, stack string) error {
	networks, err := api.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return err
	}
	return s.setNetworks(ctx, api, stack, networks.Items)
}

func (s *State) setNetworks(ctx context.Context, api client.APIClient, stack string, all []network.Summary) error {
	s.NetworkNames = map[string]string{}
	for _, n := range all {
		s.NetworkNames[n.ID] = n.Name
		if stack != "" && n.Scope == "swarm" && n.Labels[compose.LabelStack] == stack {
			s.Networks = append(s.Networks, n)
		}
	}
	for _, id := range unlistedNetworks(s.Services, s.NetworkNames) {
		n, err := api.NetworkInspect(ctx, id, client.NetworkInspectOptions{Scope: "swarm"})
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		s.NetworkNames[id] = n.Network.Name
	}
	return nil
}

// readEnded sets FailedJobs and Ended.
func (s *State) readEnded(ctx context.Context, api client.APIClient, stack string) error {
	s.FailedJobs, s.Ended = map[string]bool{}, map[string]bool{}
	mayEnd := slices.DeleteFunc(slices.Clone(s.Services), func(x swarm.Service) bool {
		p := x.Spec.TaskTemplate.RestartPolicy
		return !compose.Job(&x.Spec) && (p == nil || p.Condition != swarm.RestartPolicyConditionOnFailure)
	})
	if len(mayEnd) == 0 {
		return nil
	}
	tasks, err := presentTasksByService(ctx, api, stack)
	for _, x := range mayEnd {
		s.FailedJobs[x.ID], s.Ended[x.ID] = readiness.JobFailed(x, tasks[x.ID]), readiness.Of(x, tasks[x.ID]).Ended > 0
	}
	return err
}

// presentTasksByService returns the tasks of a stack that have the present spec of their service, by the service's id.
func presentTasksByService(ctx context.Context, api client.APIClient, stack string) (map[string][]swarm.Task, error) {
	tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: OfStack(stack).Add("_up-to-date", "true")})
	byService := map[string][]swarm.Task{}
	for _, t := range tasks.Items {
		byService[t.ServiceID] = append(byService[t.ServiceID], t)
	}
	return byService, err
}

// CheckHistory returns an error if the stack does not exist, or if the client may not read its revisions.
func (s *State) CheckHistory(stack string) error {
	if s.Hidden {
		return errs.Deniedf("the history of the stack %s needs the role operate, since it has the variables of services", stack)
	}
	if s.Empty() {
		return errs.NotFoundf("nothing found in stack: %s", stack)
	}
	return nil
}

// deployed reports whether a stack equals the newest revision.
func (s *State) deployed(stack *compose.Stack) bool {
	return len(s.Revisions) > 0 && EqualStacks(s.Revisions[len(s.Revisions)-1].Stack, stack)
}

// Empty reports whether the stack has no objects.
func (s *State) Empty() bool {
	return len(s.Services)+len(s.Networks)+len(s.Secrets)+len(s.Configs)+len(s.Revisions) == 0
}

// Service returns the service with a name, or nil.
func (s *State) Service(name string) *swarm.Service {
	i := slices.IndexFunc(s.Services, func(s swarm.Service) bool { return s.Spec.Name == name })
	if i < 0 {
		return nil
	}
	return &s.Services[i]
}

// Newest returns the newest revision, or a zero one.
func (s *State) Newest() Revision {
	if len(s.Revisions) == 0 {
		return Revision{}
	}
	return s.Revisions[len(s.Revisions)-1]
}

// ReadData adds the volumes of the nodes and the tasks of a stack, unless it has done so before.
func (s *State) ReadData(ctx context.Context, api client.APIClient, stack string) error {
	if s.tasks != nil {
		return nil
	}
	s.tasks, s.readAt = map[string][]swarm.Task{}, time.Now()
	return Concurrently(func() error {
		return rawapi.GetJSON(ctx, api, "/skep/volumes", &s.Volumes)
	}, func() error {
		tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: OfStack(stack)})
		for _, t := range tasks.Items {
			s.tasks[t.ServiceID] = append(s.tasks[t.ServiceID], t)
		}
		return err
	})
}

// CommandOf returns the id of the service whose hook or one-off command a job runs, or "".
func CommandOf(job swarm.Service) string { return job.Spec.Labels[labels.HookOf] }
