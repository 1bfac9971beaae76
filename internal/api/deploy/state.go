package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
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

	oneOffs      []swarm.ServiceSpec // see readOneOffs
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
}

// Labels of skep's stacks, in addition to Docker's.
const (
	labelSum      = labels.StackSum      // checksum of a secret's or config's content
	LabelRevision = labels.StackRevision // number of the revision that a config stores
)

// Revision is a version of a stack that was deployed. It is stored as a config, so that all clients
// of the swarm see it.
type Revision struct {
	Number int
	Note   string // describes its changes
	Stack  *compose.Stack
	File   string `json:",omitempty"` // the Compose file; it refers to no others
	// Texts are the files from which File was made. It is empty if File is as it was written, and in revisions of 1.0.0.
	Texts  []compose.Text `json:",omitempty"`
	Commit string         `json:",omitempty"` // of the source that was built

	ID   string    `json:"-"`
	Made time.Time `json:"-"`
	// Author is the name of the limited client that has written it, or "" for a client with all rights.
	Author string `json:"-"`

	// Deploy is its last deploy. It is zero before State.readDeploys, and with managers before 1.2.
	Deploy cluster.Deploy `json:"-"`

	Limit  string            // of a new revision; see Plan.limitTo
	Labels map[string]string // of its config
}

func OfStack(name string) client.Filters {
	return make(client.Filters).Add("label", compose.LabelStack+"="+name)
}

// Read returns the objects of a stack from the swarm.
func Read(ctx context.Context, api client.APIClient, stack string) (*State, error) {
	s := &State{}
	services, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: OfStack(stack)})
	if err != nil {
		return nil, err
	}
	s.Services = services.Items
	var secrets client.SecretListResult
	var configs client.ConfigListResult
	err = Concurrently(func() (err error) {
		if s.oneOffs, err = readOneOffs(ctx, api, s.Services); err != nil {
			return err
		}
		if err := s.readEnded(ctx, api, stack); err != nil {
			return err
		}
		return s.ReadNetworks(ctx, api, stack)
	}, func() (err error) {
		if secrets, err = api.SecretList(ctx, client.SecretListOptions{Filters: OfStack(stack)}); err == nil {
			configs, err = api.ConfigList(ctx, client.ConfigListOptions{Filters: OfStack(stack)})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, x := range secrets.Items {
		s.Secrets = append(s.Secrets, Payload{x.ID, x.Version, x.Spec.Name, withoutAuthor(x.Spec.Labels), x.Spec.Labels[labelSum], claims(x.Spec.Labels)})
	}
	for _, x := range configs.Items {
		if x.Spec.Labels[LabelRevision] == "" {
			s.Configs = append(s.Configs, Payload{x.ID, x.Version, x.Spec.Name, withoutAuthor(x.Spec.Labels), ConfigSum(x.Spec.Data), claims(x.Spec.Labels)})
			continue
		}
		s.Hidden = s.Hidden || len(x.Spec.Data) == 0
		if r, err := ParseRevision(x); err == nil { // ignore configs that are not skep's
			s.Revisions = append(s.Revisions, r)
		}
	}
	slices.SortFunc(s.Revisions, func(a, b Revision) int { return a.Number - b.Number })
	return s, nil
}

// ReadNetworks reads the networks of a stack, and the names of all that its services may use. stack may be empty.
func (s *State) ReadNetworks(ctx context.Context, api client.APIClient, stack string) error {
	s.NetworkNames = map[string]string{}
	networks, err := api.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return err
	}
	for _, n := range networks.Items {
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

// ParseRevision parses the revision in a config. It returns an error if the config has none.
func ParseRevision(c swarm.Config) (r Revision, err error) {
	if err = json.Unmarshal(c.Spec.Data, &r); err != nil {
		return r, err
	}
	if n := labels.Parse(c.Spec.Labels).StackRevision; n == 0 || n != r.Number || !wellFormed(r.Stack, c.Spec.Labels[compose.LabelStack]) {
		return r, fmt.Errorf("the config %s is no revision", c.Spec.Name)
	}
	r.ID, r.Made, r.Author, r.Note = c.ID, c.CreatedAt, authorOf(c.Spec.Labels), sanitize.Text(r.Note)
	r.Commit, r.Labels = sanitize.Text(r.Commit), c.Spec.Labels
	return r, nil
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
	return len(s.Revisions) > 0 && equalStacks(s.Revisions[len(s.Revisions)-1].Stack, stack)
}

// Empty reports whether the stack has no objects.
func (s *State) Empty() bool {
	return len(s.Services)+len(s.Networks)+len(s.Secrets)+len(s.Configs)+len(s.Revisions) == 0
}

// CheckExternal returns an error if the stack refers to networks, secrets or configs that do not
// exist and that it does not create. It sets the ids in the references to external secrets and configs.
func CheckExternal(ctx context.Context, api client.APIClient, want *compose.Stack) error {
	networks, secrets, configs := ownNames(want)
	secretIDs, configIDs := map[string]string{}, map[string]string{} // of those that were found, by name
	for _, s := range want.Services {
		for _, n := range s.Spec.TaskTemplate.Networks {
			if err := checkNetwork(ctx, api, n.Target, networks); err != nil {
				return err
			}
		}
		for _, ref := range s.Spec.TaskTemplate.ContainerSpec.Secrets {
			if secrets[ref.SecretName] {
				continue
			}
			if ref.SecretID = secretIDs[ref.SecretName]; ref.SecretID != "" {
				continue
			}
			r, err := api.SecretInspect(ctx, ref.SecretName, client.SecretInspectOptions{})
			if errdefs.IsNotFound(err) {
				return errs.NotFoundf("service %s: secret not found: %s%s", s.Name, ref.SecretName, orHidden(ctx, api, "secret"))
			} else if err != nil {
				return err
			}
			ref.SecretID, secretIDs[ref.SecretName] = r.Secret.ID, r.Secret.ID
		}
		for _, ref := range s.Spec.TaskTemplate.ContainerSpec.Configs {
			if configs[ref.ConfigName] {
				continue
			}
			if ref.ConfigID = configIDs[ref.ConfigName]; ref.ConfigID != "" {
				continue
			}
			r, err := api.ConfigInspect(ctx, ref.ConfigName, client.ConfigInspectOptions{})
			if errdefs.IsNotFound(err) {
				return errs.NotFoundf("service %s: config not found: %s%s", s.Name, ref.ConfigName, orHidden(ctx, api, "config"))
			} else if err != nil {
				return err
			}
			ref.ConfigID, configIDs[ref.ConfigName] = r.Config.ID, r.Config.ID
		}
	}
	return nil
}

// orHidden returns what a limited client must also know about an object that it does not find. Only admins see join tokens.
func orHidden(ctx context.Context, api client.APIClient, noun string) string {
	if r, err := api.SwarmInspect(ctx, client.SwarmInspectOptions{}); err != nil || r.Swarm.JoinTokens.Worker != "" {
		return ""
	}
	return fmt.Sprintf(". If it exists outside of what this client may see, deploy without it, have an admin run "+
		"`skep service update --%s-add`, and then name it in the file", noun)
}

// ownNames returns the names of the objects that a stack creates.
func ownNames(want *compose.Stack) (networks, secrets, configs map[string]bool) {
	networks, secrets, configs = map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, n := range want.Networks {
		networks[n.Name] = true
	}
	for _, p := range want.Secrets {
		secrets[p.Name] = true
	}
	for _, p := range want.Configs {
		configs[p.Name] = true
	}
	return networks, secrets, configs
}

// checkNetwork returns an error unless services can use a network. own has the names that need no check, and gets this
// one if it exists in the swarm.
func checkNetwork(ctx context.Context, api client.APIClient, name string, own map[string]bool) error {
	if own[name] || name == "host" || name == "bridge" || name == "none" { // every node has the last three
		return nil
	}
	r, err := api.NetworkInspect(ctx, name, client.NetworkInspectOptions{})
	switch {
	case errdefs.IsNotFound(err):
		return errs.NotFoundf("network %q is declared as external, but could not be found. You need to create a swarm-scoped network before the "+
			"stack is deployed%s", name, orHidden(ctx, api, "network"))
	case err != nil:
		return err
	case r.Network.Scope != "swarm":
		return errs.Invalidf("network %q is declared as external, but it is not in the right scope: %q instead of \"swarm\"", name, r.Network.Scope)
	}
	own[name] = true
	return nil
}

// Service returns the service with a name, or nil.
func (s *State) Service(name string) *swarm.Service {
	i := slices.IndexFunc(s.Services, func(s swarm.Service) bool { return s.Spec.Name == name })
	if i < 0 {
		return nil
	}
	return &s.Services[i]
}

// Summary describes the changes of a revision, and says if it is not known to have served.
func (r Revision) Summary() string {
	if mark := cmp.Or(string(r.Deploy.Outcome), r.Mark()); mark != "" && r.Deploy.Outcome != cluster.OutcomeServed {
		return strings.TrimSpace("(" + mark + ") " + r.Note)
	}
	return r.Note
}

// Result returns the managers' reason for the outcome of a revision on one line, or "".
func (r Revision) Result() string { return strings.ReplaceAll(r.Deploy.Reason, "\n", "; ") }

// Mark returns the outcome in the label of a revision whose deployment has failed or is unfinished, or "".
func (r Revision) Mark() string { return labels.Parse(r.Labels).StackOutcome }
