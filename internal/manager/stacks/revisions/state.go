package revisions

import (
	"cmp"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// contentCache has the parsed contents of revisions by the versions of their configs, which only a migration changes.
// It is safe for concurrent use, and its results must not be changed.
type contentCache struct {
	mu       sync.Mutex
	byConfig map[configVersion]*revision.Content // nil for a config that has none
}

type configVersion struct {
	id      string
	version uint64
}

// maxCached is the number of contents at which the cache begins again.
const maxCached = 20 * cluster.MaxContents

func (c *contentCache) get(config *cluster.Config) *revision.Content {
	c.mu.Lock()
	defer c.mu.Unlock()

	key := configVersion{config.ID, config.Version}
	if content, known := c.byConfig[key]; known {
		return content
	}
	if c.byConfig == nil || len(c.byConfig) >= maxCached {
		c.byConfig = map[configVersion]*revision.Content{}
	}

	c.byConfig[key] = nil
	if content, err := revision.Parse(showConfig(config)); err == nil {
		c.byConfig[key] = &content
	}

	return c.byConfig[key]
}

func showConfig(c *cluster.Config) swarm.Config {
	return swarm.Config{ID: c.ID, Meta: c.API(), Spec: *c.Spec}
}

// contentConfigs returns the configs with the contents of a stack, the oldest first.
func contentConfigs(v store.View, stack string) (all []*cluster.Config) {
	number := func(c *cluster.Config) int { return labels.Parse(c.Spec.Labels).StackRevision }

	for _, c := range store.Configs.List(v) {
		// Only a client with rights for the stack can give a config this name.
		if c.Spec.Labels[cluster.LabelStack] == stack && c.Spec.Name == cluster.RevisionName(stack, number(c)) {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b *cluster.Config) int { return cmp.Compare(number(a), number(b)) })

	return all
}

// StateOf returns what a client sees of a stack. rights is nil for all rights.
func (a *API) StateOf(l *Ledger, rights *cluster.ClientRights) *plan.State {
	v, stack := l.View, l.Stack.Name
	s := &plan.State{
		Record: l.Stack, Obstacle: a.Records.HostNameObstacle(v, l.Stack, rights), History: l.History, Now: l.Now,
		Tasks: map[string][]swarm.Task{}, FailedJobs: map[string]bool{}, Ended: map[string]bool{},
	}
	s.LiveID = l.History.Live().ConfigID
	s.RoutesAfter = func(writes map[string]*swarm.ServiceSpec) map[string]*route.Service {
		return store.RoutesAfter(v, writes)
	}

	for _, stored := range store.OwnServices(v, stack, rights) {
		addService(s, v, stored)
	}
	for _, job := range v.Services() {
		if job.OneOff() && s.Tasks[job.HookOf.Service] != nil {
			s.OneOffs = append(s.OneOffs, *job.Spec)
		}
	}

	for _, d := range store.LayerDatabases(v) {
		if s.Service(d.Service) != nil {
			s.LayerDatabases = append(s.LayerDatabases, d.LayerDatabase)
		}
	}

	addObjects(s, v, stack, rights)
	for _, config := range contentConfigs(v, stack) {
		if c := a.contents.get(config); c != nil && rights.Owns(config.Spec.Labels) {
			s.Contents = append(s.Contents, *c)
		}
	}

	seals := v.Seals()
	s.Volumes = slices.DeleteFunc(volumes.ShowVolumes(v), func(x skepapi.NodeVolume) bool {
		return rights != nil && !confine.SeesVolume(rights, x.Name, x.Labels, seals, v.Stacks)
	})

	return s
}

// addService adds a service with its tasks to a state.
func addService(s *plan.State, v store.View, stored *cluster.Service) {
	shown := control.ShowService(v, stored)
	s.Services = append(s.Services, shown)
	s.Tasks[stored.ID] = append([]swarm.Task{}, control.ShowTasks(v, stored.ID, false)...)

	policy := cmp.Or(shown.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{})
	if cluster.Job(&shown.Spec) || policy.Condition == swarm.RestartPolicyConditionOnFailure {
		present := control.ShowTasks(v, stored.ID, true)
		s.FailedJobs[stored.ID], s.Ended[stored.ID] = readiness.JobFailed(shown, present), readiness.Of(shown, present).Ended > 0
	}
}

// addVisits sets plan.State.Visited and Uncounted, which only the risks of a submission need.
func (a *API) addVisits(have *plan.State) {
	for _, s := range have.Services {
		counts := a.Gateways.Counts(s.ID, have.Now.Add(-skepapi.RequestHistory), have.Now)
		switch {
		case counts.Requests > 0:
			have.Visited = append(have.Visited, s.Spec.Name)
		case counts.Incomplete:
			have.Uncounted = append(have.Uncounted, s.Spec.Name)
		}
	}
}

// addObjects adds the networks, secrets and configs of a stack to its state.
func addObjects(s *plan.State, v store.View, stack string, rights *cluster.ClientRights) {
	belongs := func(object map[string]string) bool {
		return object[cluster.LabelStack] == stack && rights.Owns(object)
	}

	s.NetworkNames = map[string]string{}
	for _, n := range v.Networks() {
		s.NetworkNames[n.ID] = n.Spec.Name
		if belongs(n.Spec.Labels) && !n.PendingDelete {
			s.Networks = append(s.Networks, control.ShowNetwork(n))
		}
	}

	for _, x := range store.Secrets.List(v) {
		if belongs(x.Spec.Labels) {
			s.Secrets = append(s.Secrets, revision.SecretPayload(swarm.Secret{ID: x.ID, Meta: x.API(), Spec: *x.Spec}))
		}
	}

	for _, x := range store.Configs.List(v) {
		if belongs(x.Spec.Labels) && x.Spec.Labels[labels.StackRevision] == "" {
			s.Configs = append(s.Configs, revision.ConfigPayload(showConfig(x)))
		}
	}
}

// payloadIDs returns the function for plan.Step.Spec. The check of rights decides whether a client may use what it finds.
func payloadIDs(v store.View) func(skepapi.ObjectKind, string) string {
	return func(kind skepapi.ObjectKind, name string) string {
		if kind == skepapi.KindSecret {
			return cmp.Or(store.Secrets.Named(v, name), &cluster.Secret{}).ID
		}

		return cmp.Or(store.Configs.Named(v, name), &cluster.Config{}).ID
	}
}

// planOf returns what is left to do of a revision. content is the one that it runs, or nil for a restart without one.
func planOf(r *cluster.Revision, content *revision.Content, have *plan.State) *plan.Plan {
	o := r.Order

	return plan.New(plan.Order{
		Content: cmp.Or(content, &revision.Content{Stack: &compose.Stack{Name: r.Stack}}), OrderOptions: o.OrderOptions,
		Cause: r.Cause, BackTo: r.BackTo, Older: r.Older, Only: o.Only, Culprit: o.Culprit, Planned: o.Planned, Writes: r.Writes,
		Limit: o.Limit, Values: o.Values, FormerValues: *cmp.Or(o.FormerValues, &have.Record.Running), OnlyValues: o.OnlyValues,
	}, have)
}

// backupsOf returns the backups of a client.
func backupsOf(v store.View, rights *cluster.ClientRights) []cluster.Backup {
	return slices.DeleteFunc(volumes.ShowBackups(v), func(b cluster.Backup) bool { return !rights.Owns(b.Labels) })
}

// DeployedService returns a service as the last revision that has it wants it, with the values that run. It returns
// nil if no revision has it.
func (a *API) DeployedService(v store.View, record *cluster.Stack, name string) *compose.Service {
	for _, r := range slices.Backward(store.History(v, record.Name)) {
		config := store.Configs.Get(v, r.ConfigID)
		editing := r.Phase.UnderWay() && r.Order != nil && r.Order.Edit != nil // its content has the change by hand already
		if config == nil || !r.Applied || editing {
			continue
		}

		if s := a.contents.get(config).Service(name); s != nil {
			alone := &compose.Stack{Name: record.Name, Services: []compose.Service{*s}}
			return &revision.Bind(alone, record.Running, &revision.State{}).Services[0]
		}
	}

	return nil
}
