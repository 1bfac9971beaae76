package access

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// kind is a kind of object, as errors name it.
type kind string

const (
	kindContainer kind = "container"
	kindService   kind = "service"
	kindNetwork   kind = "network"
	kindVolume    kind = "volume"
	kindSecret    kind = "secret"
	kindConfig    kind = "config"
)

var (
	// objectID matches the id of an object of the swarm or of a host.
	objectID = regexp.MustCompile(`^([0-9a-z]{25}|[0-9a-f]{64})$`)
	// stackName matches the names that a stack can be deployed with.
	stackName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)
	// hostID matches the short and the full id of an object of a host.
	hostID = regexp.MustCompile(`^([0-9a-f]{12}|[0-9a-f]{64})$`)
	// shownID matches what could be the start of any id, with at least the length that lists show.
	shownID = regexp.MustCompile(`^[0-9a-z]{12,64}$`)
)

// maxName is the length at which package stack shortens the name of a revision.
const maxName = 64

// checkName returns an error if the client may not give a new object this name: it is reserved, could be taken for an
// id or a task, or belongs to another stack. A stack owns STACK_… and STACK.revision.N once it has an object or a grant.
//
// A client whose grant has stacks and no labels may not use such a name for a network, volume or revision even if that
// stack does not exist yet, since it would block the stack's first deploy.
func (r *scope) checkName(ctx context.Context, k kind, name string) error {
	name = strings.TrimPrefix(name, "/")
	if r.id.Sealed() && slices.Contains(r.id.Stacks, r.guard.seals().OwnerOf(name)) {
		return nil
	} else if r.id.Sealed() { // the leader would first say whether another object has the name
		return errs.Deniedf("in a sealed stack, the name of the %s %.255q must begin with %s_ (rule 2)", k, name, strings.Join(r.id.namedStacks(), "_ or "))
	}
	found := confine.Reserved(string(k), name)
	if k == kindNetwork && name == network.NetworkDefault { // requests for the default bridge would find it
		found = confine.Named("the network name %s", name)
	}
	if r.shadowsID(ctx, k, name) {
		found = confine.Named("a name that looks like the id of another object")
	}
	if err := r.id.Refuse(found); err != nil || !r.id.Scoped() {
		return err
	}
	if (k == kindNetwork || k == kindVolume) && objectID.MatchString(name) {
		return errs.Deniedf("%s may not use the name %s, which nodes could take for the id of another %s", r.id.Name, name, k)
	}
	// prefixed is the name as it is compared with the prefixes STACK_ below. A revision counts as STACK_.
	prefixed, neededByDeploy := name, k == kindNetwork || k == kindVolume
	if stack, is := cluster.StackOfRevision(name); is && k == kindConfig {
		// Allow a revision of one of the client's stacks. A name of maxName bytes may have only the start of the stack's.
		if slices.ContainsFunc(r.id.Stacks, func(s string) bool { return s == stack || len(name) >= maxName && strings.HasPrefix(s, stack) }) {
			return nil
		}
		if len(r.id.Labels) == 0 {
			return r.refuseName(k, name, stack)
		}
		prefixed = stack + "_"
	}
	if k == kindContainer {
		if err := r.checkTaskName(ctx, name); err != nil {
			return err
		}
	}
	own := cluster.StackOf(prefixed, r.id.Stacks...)
	if !strings.Contains(strings.TrimPrefix(prefixed, own+"_"), "_") && (own != "" || !strings.Contains(prefixed, "_")) {
		return nil // without a further underscore, no other stack can own it; a_b_c could belong to a or to a_b
	}
	foreign, err := r.foreignStacks(ctx)
	if err != nil {
		return err
	}
	// The stack with the longest matching name owns the name. The comparison ignores the case, as DNS does.
	for _, other := range foreign {
		if len(other) > len(own) && strings.HasPrefix(strings.ToLower(prefixed), strings.ToLower(other)+"_") {
			return r.refuseName(k, name, other)
		}
	}
	// The name is in the namespace of a stack that does not exist yet; see the doc comment.
	if other, _, _ := strings.Cut(name, "_"); neededByDeploy && own == "" && other != "" && len(r.id.Labels) == 0 {
		return r.refuseName(k, name, other)
	}
	return nil
}

// shadowsID reports whether a name is the beginning of another object's id, at least as long as lists show it. Commands
// that are meant for that id would then find the new object.
func (r *scope) shadowsID(ctx context.Context, k kind, name string) bool {
	if r.id == nil || r.id.Role == admin || !shownID.MatchString(name) {
		return false
	}
	if k == kindContainer && hostID.MatchString(name) { // also of a removed container, or of one on another node
		return true
	}
	container, _ := r.guard.Container(ctx, name) // the id is empty after an error
	network, _ := r.guard.Networks.Find(ctx, name, "")
	ids := []string{container.ID, network.ID}
	if c, unavailable := r.guard.Swarm(); unavailable == nil {
		service, _ := c.Services.Get(ctx, name, false)
		task, _ := c.Tasks.Get(ctx, name)
		secret, _ := c.Secrets.Get(ctx, name)
		config, _ := c.Configs.Get(ctx, name)
		ids = append(ids, service.ID, task.ID, secret.ID, config.ID)
		if v, _ := c.Volumes.Get(ctx, name); v.ClusterVolume != nil {
			ids = append(ids, v.ClusterVolume.ID)
		}
	}
	return slices.ContainsFunc(ids, func(id string) bool { return strings.HasPrefix(id, name) })
}

func (r *scope) refuseName(k kind, name, stack string) error {
	choose := "choose another name"
	if len(r.id.Stacks) > 0 && cluster.StackOf(name, r.id.Stacks...) == "" {
		choose = "choose a name that begins with " + r.id.Stacks[0] + "_"
	}
	if stackName.MatchString(stack) && r.guard.seals()[stack] == nil {
		choose += fmt.Sprintf(", unless that stack is to be yours. %s", confine.Hint(r.id.Name, "--stack-add", stack))
	}
	return errs.Deniedf("%s may not use the name %.255q for a %s, because it is in the space of the stack %.255q: %s",
		r.id.Name, name, k, stack, choose)
}

// checkTaskName refuses a container name that commands would take for a task of another part of the swarm, such as
// SERVICE.1.
func (r *scope) checkTaskName(ctx context.Context, name string) error {
	service, _, dotted := strings.Cut(name, ".")
	if !dotted {
		return nil
	}
	all, err := r.allServices(ctx)
	for i := range all {
		if all[i].Spec.Name == service && !r.ownsService(ctx, &all[i]) {
			return errs.Deniedf("%s may not use the name %.255q, which can be that of a task of another part of the swarm", r.id.Name, name)
		}
	}
	return err
}

// foreignStacks returns the stacks that are not the client's: the sealed ones, those of other grants, and those with an
// object that it does not own. A node that is not a manager knows only some.
func (r *scope) foreignStacks(ctx context.Context) ([]string, error) {
	if r.foreign != nil {
		return r.foreign, nil
	}
	stacks := map[string]bool{}
	addIfForeign := func(objectLabels map[string]string) {
		if !r.id.Owns(objectLabels) {
			stacks[objectLabels[cluster.LabelStack]] = true
		}
	}
	for stack := range r.guard.seals() {
		addIfForeign(map[string]string{cluster.LabelStack: stack})
	}
	clients, err := r.otherClients(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range clients {
		for _, stack := range c.Stacks {
			addIfForeign(map[string]string{cluster.LabelStack: stack})
		}
	}
	if err := r.eachObject(ctx, addIfForeign); err != nil {
		return nil, err
	}
	r.foreign = slices.AppendSeq([]string{}, maps.Keys(stacks))
	slices.Sort(r.foreign)
	slices.Reverse(r.foreign) // a_b before a
	return r.foreign, nil
}

// eachObject calls f with the labels of each network, service, secret and config.
func (r *scope) eachObject(ctx context.Context, f func(map[string]string)) error {
	networks, _, err := r.guard.Networks.List(ctx)
	for _, n := range networks {
		f(n.Labels)
	}
	c, unavailable := r.guard.Swarm()
	if err != nil || unavailable != nil {
		return err
	}
	services, err := r.allServices(ctx)
	if err != nil {
		return err
	}
	for _, s := range services {
		f(s.Spec.Labels)
	}
	secrets, err := c.Secrets.List(ctx, nil)
	if err != nil {
		return err
	}
	for _, s := range secrets {
		f(s.Spec.Labels)
	}
	configs, err := c.Configs.List(ctx, nil)
	for _, x := range configs {
		f(x.Spec.Labels)
	}
	return err
}

// otherClients returns the other clients that can change objects. What a client may only read is not its own.
func (r *scope) otherClients(ctx context.Context) ([]Identity, error) {
	if r.clients == nil {
		all, err := r.guard.Clients(ctx)
		if err != nil {
			return nil, err
		}
		r.clients = slices.DeleteFunc(append([]Identity{}, all...), func(c Identity) bool {
			return c.Name == r.id.Name || !c.Role.Includes(operate)
		})
	}
	return r.clients, nil
}

// claim returns the labels of a new or changed object, with the label added that makes the object the client's. It
// refuses labels that would put the object into another part of the swarm as well, unless they are in old.
func (r *scope) claim(ctx context.Context, objectLabels, old map[string]string) (map[string]string, error) {
	objectLabels, err := r.id.Claim(objectLabels)
	if err != nil || !r.id.Scoped() {
		return objectLabels, err
	}
	added := maps.Clone(objectLabels)
	maps.DeleteFunc(added, func(key, value string) bool {
		before, existed := old[key]
		return existed && before == value || r.id.Owns(map[string]string{key: value})
	})
	if len(added) == 0 {
		return objectLabels, nil
	}
	if stack := added[cluster.LabelStack]; stack != "" {
		foreign, err := r.foreignStacks(ctx)
		if err != nil {
			return nil, err
		}
		_, noManager := r.guard.Swarm() // a worker cannot tell whose the stack is
		// Refuse a foreign stack, one whose name is in the namespace of a foreign stack, and a template, which could
		// expand to any stack.
		if noManager != nil || cluster.StackOf(stack+"_", foreign...) != "" || strings.Contains(stack, "{{") {
			return nil, r.id.refuseLabel(cluster.LabelStack, stack)
		}
	}
	// Refuse a label to which another client is limited, and a template that could expand to its value.
	clients, err := r.otherClients(ctx)
	for _, c := range clients {
		for _, l := range c.Labels {
			key, value, _ := strings.Cut(l, "=")
			if has, found := added[key]; found && (has == value || strings.Contains(has, "{{")) {
				return nil, r.id.refuseLabel(key, value)
			}
		}
	}
	return objectLabels, err
}

// claimVolumes checks the labels that mounts give to new volumes. ownerLabels are those of the container or service,
// and old are its former mounts.
func (r *scope) claimVolumes(ctx context.Context, mounts []mount.Mount, ownerLabels map[string]string, old []mount.Mount) error {
	var oldLabels map[string]string
	for _, m := range old {
		oldLabels = merged(oldLabels, cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels)
	}
	for _, m := range mounts {
		if m.VolumeOptions == nil {
			continue
		}
		requested := withLabel(m.VolumeOptions.Labels, cluster.LabelStack, "") // nodes set the stack label
		if _, err := r.claim(ctx, merged(requested, r.id.Selected(ownerLabels)), oldLabels); err != nil {
			return err
		}
	}
	return nil
}

// claimNew checks the name of a new object, and returns its labels. They name the client as the author, so that no
// other part of the swarm adopts the object, and no privileged service uses its data. A client of the whole swarm is
// named only in secrets and configs.
func (r *scope) claimNew(ctx context.Context, k kind, name string, objectLabels map[string]string) (map[string]string, error) {
	if r.id.Sealed() { // its name says whose it is, so no label would help
		if err := r.checkName(ctx, k, name); err != nil {
			return nil, err
		}
	}
	objectLabels, err := r.claim(ctx, r.id.withStackLabel(name, objectLabels), nil)
	if err == nil {
		err = r.checkName(ctx, k, name)
	}
	if r.id.Scoped() || k == kindSecret || k == kindConfig {
		return withLabel(objectLabels, labels.Author, r.id.author(objectLabels).Label()), err
	}
	return withLabel(objectLabels, labels.Author, ""), err
}

// withLabel returns a copy of the labels in all with key set to value, or without key if value is empty.
func withLabel(all map[string]string, key, value string) map[string]string {
	all = maps.Clone(all)
	if value == "" {
		delete(all, key)
		return all
	}
	if all == nil {
		all = map[string]string{}
	}
	all[key] = value
	return all
}
