package migrations

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/references"
)

// convertedField marks the config of a content that convertValues has written.
const convertedField = "Converted"

// keptStack is a stack with the contents that an earlier release has kept of it. Its history is converted.
type keptStack struct {
	*cluster.Stack
	v        store.View
	history  cluster.History
	contents []*revision.Content // the newest last
}

// keptStacks returns the stacks that have contents.
func keptStacks(v store.View) (all []*keptStack) {
	configs := revisionConfigs(v)

	for _, s := range store.Stacks.List(v) {
		k := &keptStack{Stack: s, v: v, history: store.History(v, s.Name)}
		for _, c := range configs[s.Name] {
			content, err := revision.Parse(swarm.Config{ID: c.ID, Spec: *c.Spec})
			if err == nil && json.Valid(c.Spec.Data) { // earlier releases did not compress them
				k.contents = append(k.contents, &content)
			}
		}

		if len(k.contents) > 0 {
			all = append(all, k)
		}
	}

	return all
}

// content returns the content of a revision, or nil.
func (k *keptStack) content(r *cluster.Revision) *revision.Content {
	at := slices.IndexFunc(k.contents, func(c *revision.Content) bool { return c.ID == r.ConfigID })
	if at < 0 {
		return nil
	}

	return k.contents[at]
}

// convertStacks returns the writes of the first conversion of values and settings that is not done.
func convertStacks(v store.View) reconcile.Todo {
	stacks := keptStacks(v)
	if todo := convertValues(stacks); len(todo) > 0 {
		return todo
	}

	return slices.Concat(addMasks(stacks), adoptSettings(stacks))
}

// convertValues gives the contents of earlier releases references in place of their values, and stores the values that
// run. It returns a group for each stack that is not done.
func convertValues(stacks []*keptStack) (todo reconcile.Todo) {
	for _, k := range stacks {
		if changes := k.valueChanges(); len(changes) > 0 {
			todo.Add(changes...)
		}
	}

	return todo
}

// valueChanges converts as many contents as fit into an entry. It begins with the newest, since a content without files needs
// the earlier ones unconverted. The values that run are stored with the first, while all contents still have theirs.
func (k *keptStack) valueChanges() (changes []store.Change) {
	isConverted := func(c *revision.Content) bool {
		return k.hasWholeAuthor(c) && decoded[bool](fieldOf(store.Configs.Get(k.v, c.ID).Spec.Data, convertedField))
	}

	record := *k.Stack
	if !slices.ContainsFunc(k.contents, isConverted) {
		record.Running = k.runningValues()
	}

	size := 0
	for _, c := range slices.Backward(k.contents) {
		if isConverted(c) {
			continue
		}

		config := k.converted(c, record.Running)
		if config == nil {
			continue
		}

		change := store.Configs.Update(config)
		if size += change.Size(); !store.Fits(size) && len(changes) > 0 {
			break
		}
		changes = append(changes, change)
	}

	if !store.Equal(record.Running, k.Running) {
		changes = append(changes, store.Stacks.Update(&record))
	}

	return changes
}

// hasWholeAuthor reports whether the client that has written a content could read the values of its stack.
func (k *keptStack) hasWholeAuthor(c *revision.Content) bool {
	author := cluster.AuthorOf(c.Labels)
	return author == nil || author.Name == cluster.JobClient(k.Name) || author.HasStack(k.Name)
}

// converted returns the config of a content with references, or nil if it stays as it is.
func (k *keptStack) converted(c *revision.Content, running cluster.BoundValues) *cluster.Config {
	config := *store.Configs.Get(k.v, c.ID)
	config.Spec = new(*config.Spec)
	data := config.Spec.Data

	if !k.hasWholeAuthor(c) { // the earlier release has stored whatever the client sent
		plain := *c
		plain.Stack = revision.WithoutReferences(c.Stack)
		if revision.EqualStacks(plain.Stack, c.Stack) {
			return nil
		}

		spec, _ := plain.Spec() // one that is too large has no data, and cannot be run
		config.Spec.Data = spec.Data
		return &config
	}

	stack := k.originsOf(c, running).withReferences(c.Stack)
	if file := fileWithReferences(c.File, stack, running); file != c.File {
		data = withField(data, "File", file)
	}
	config.Spec.Data = withField(withField(data, "Stack", stack), convertedField, true)

	return &config
}

// sourceOf returns the content with the files from which c was made, or nil. One without files is an edit of the previous
// content, or a rollback to such an edit.
func (k *keptStack) sourceOf(c *revision.Content) *revision.Content {
	source := c
	for source != nil && len(source.Texts) == 0 && k.hasWholeAuthor(source) {
		source = k.predecessor(source)
	}
	if source != nil && !k.hasWholeAuthor(source) {
		return nil
	}

	return source
}

// predecessor returns the content to which another has returned, or else the one before it. It returns nil if that is not kept.
func (k *keptStack) predecessor(c *revision.Content) *revision.Content {
	number := cmp.Or(k.history.Get(c.Number).BackTo, c.Number-1)

	at := slices.IndexFunc(k.contents, func(x *revision.Content) bool { return x.Number == number && number < c.Number })
	if at < 0 {
		return nil
	}

	return k.contents[at]
}

// storedValues returns the values that the next deploy would get. A preview has those of its stack for previews.
func (k *keptStack) storedValues() cluster.StackValues {
	if k.Preview == nil {
		return k.Values
	}

	values := cmp.Or(store.Stacks.Get(k.v, k.Preview.Of), &cluster.Stack{}).PreviewValues
	values.Variables = maps.Collect(maps.All(values.Variables))
	maps.Copy(values.Variables, k.Values.Variables)
	values.Site.HostName = k.Preview.HostName

	return values
}

// runningValues returns cluster.Stack.Running: the stored values, except where the services run with others.
func (k *keptStack) runningValues() cluster.BoundValues {
	stored := k.storedValues()
	running := cluster.BoundValues{Variables: maps.Clone(stored.Variables), HostName: stored.Site.HostName}

	c := k.runningContent()
	if c == nil || !k.hasWholeAuthor(c) {
		return running
	}

	o := k.originsOf(c, cluster.BoundValues{Variables: stored.Variables, HostName: stored.Site.HostName})
	for name, value := range o.values {
		_, isStored := stored.Variables[name]
		switch {
		case isStored && value.isSet:
			running.Variables[name] = value.text
		case isStored:
			delete(running.Variables, name)
		case name == cluster.HostVariable && running.HostName != "":
			running.HostName = value.text
		}
	}

	for _, p := range c.Stack.Secrets {
		key, secret := o.secretKey(k.Name, &p), k.secret(p.Name)
		if _, isStored := stored.Secrets[key]; isStored && secret != nil {
			running.Secrets = maps.Collect(maps.All(running.Secrets))
			running.Secrets[key] = cluster.BoundSecret{Data: secret.Spec.Data, Sum: p.Sum}
		}
	}

	return running
}

// runningContent returns the live content, or nil. If that has failed and not reached all services, as earlier releases
// allowed, it returns the last one that has served.
func (k *keptStack) runningContent() *revision.Content {
	live := k.history.Live()
	c := k.content(live)
	if c == nil || live.Phase.Serves() {
		return c
	}

	for _, s := range c.Stack.Services {
		present := k.service(s.Spec.Name)
		if present == nil || !sameValues(present.Spec, &s.Spec) {
			return cmp.Or(k.content(k.history.Find((*cluster.Revision).HasServed)), c)
		}
	}

	return c
}

// secret returns a secret of the stack, or nil.
func (k *keptStack) secret(name string) *cluster.Secret {
	s := store.Secrets.Named(k.v, name)
	if s == nil || s.Spec.Labels[cluster.LabelStack] != k.Name {
		return nil
	}

	return s
}

// service returns a service of the stack, or nil.
func (k *keptStack) service(name string) *cluster.Service {
	s := store.Services.Named(k.v, name)
	if s == nil || s.Spec.Labels[cluster.LabelStack] != k.Name || s.HookOf != nil {
		return nil
	}

	return s
}

// services returns the services that the contents have deployed.
func (k *keptStack) services() (all []*cluster.Service) {
	for _, c := range k.contents {
		for _, deployed := range c.Stack.Services {
			if s := k.service(deployed.Spec.Name); s != nil && !slices.Contains(all, s) {
				all = append(all, s)
			}
		}
	}

	return all
}

// sameValues reports whether a spec has the texts and secrets of the one from a content.
func sameValues(present, deployed *swarm.ServiceSpec) bool {
	texts := references.Texts(*present)
	for at, text := range references.Texts(*deployed) {
		if at.Field != references.ServiceLabels && texts[at] != text {
			return false
		}
	}

	has, wants := map[string]bool{}, map[string]bool{}
	revision.AddReferences(*present, has)
	revision.AddReferences(*deployed, wants)

	return maps.Equal(has, wants)
}
