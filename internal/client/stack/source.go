package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/translate"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// sourceFlags are the flags that select and interpret Compose files.
type sourceFlags struct {
	compose.Source
	strict, prune bool
	acceptedSeeds []string          // see translate.Facts
	missing       map[string]string // see Job.Missing
	resolve       string            // the mode of --resolve-image
	*findings
	reader Reader
	files  compose.Files // once they are read
	text   string        // of the only file, if it refers to no others

	withholdsAuth bool // the deploy has no --with-registry-auth

	onName    func(stack string)     // loadStored calls it before it reads the values; it is nil unless want has set it
	strictErr error                  // of the files, if they could only be read with Lenient
	storedErr error                  // see loadStored
	values    skepapi.ValuesChange   // see Client.Values
	expires   string                 // --expires
	expiry    *skepapi.ExpiryRequest // nil unless the deploy changes it

	builds  buildFlags
	facts   *swarmFacts // once the files are read
	uploads []upload

	limit string // the id of the content that text is from, or ""; see skepapi.Submission.Limit
}

// Reader reads the Compose files of a stack.
type Reader func(ctx context.Context, stack string, src compose.Source) (compose.Files, error)

func (f *sourceFlags) add(flags *pflag.FlagSet) {
	flags.StringSliceVarP(&f.Files, "compose-file", "c", nil,
		`Path to a Compose file, a Dockerfile or a file such as package.json, or "-" to read from stdin (default: those that Compose finds)`)
	flags.StringSliceVar(&f.EnvFiles, "env-file", nil, "File with variables for the Compose files (default: .env next to the first Compose file)")
	flags.StringSliceVar(&f.Profiles, "profile", nil, "Enable a profile of the Compose files")
}

func (f *sourceFlags) addPinning(flags *pflag.FlagSet) {
	flags.BoolVar(&f.strict, "strict", false,
		"Refuse Compose files with fields that a swarm does not support, missing external volumes and risks, instead of warning")
	flags.StringVar(&f.resolve, "resolve-image", resolveAlways,
		fmt.Sprintf("Query the registry to resolve image digest and supported platforms (%q, %q, %q)", resolveAlways, resolveChanged, resolveNever))
}

func (f *sourceFlags) addBuilding(flags *pflag.FlagSet) {
	flags.BoolVar(&f.builds.all, "build", false, "Also build services that have both build and image, and those whose source is unchanged")
	flags.StringVar(&f.builds.node, "build-node", "", "Node to build on (default: the manager, or a node with the platform of the tasks)")
}

// load reads the Compose files. It returns as soon as ctx ends, although the reader ignores ctx.
func (f *sourceFlags) load(ctx context.Context, user caller, stack string) (compose.Files, error) {
	if f.Stdin == nil {
		f.Stdin = user.in
	}
	if !f.Pasted && !f.Cloned {
		f.Environ = os.Environ()
	}
	type result struct {
		project compose.Files
		err     error
	}
	done := make(chan result, 1)
	go func() {
		defer func() { // a file from a user of the dashboard must not crash the process
			if p := recover(); p != nil {
				done <- result{err: errs.Invalidf("the Compose file cannot be read: %v", p)}
			}
		}()
		p, err := f.reader(ctx, stack, f.Source)
		done <- result{p, err}
	}()
	select {
	case r := <-done:
		return r.project, r.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// printNotes prints the reader's notes about the files.
func printNotes(user caller, p compose.Files) {
	_, notes, _ := p.Remarks()
	for _, n := range notes {
		fmt.Fprintln(user.notes, n)
	}
}

// translate gives a stack its meaning in the swarm, and collects the warnings. With --strict it refuses ignored fields.
func (f *sourceFlags) translate(ctx context.Context, want *compose.Stack) error {
	files := &projectFiles{ctx: ctx, stack: want.Name, shipped: f.facts.shipped, pasted: f.Pasted, cloned: f.Cloned, asRoot: !f.facts.KeepsOwners(want)}
	f.facts.Computer, f.facts.Stored, f.facts.Pasted, f.facts.Cloned = files, f.Stored, f.Pasted, f.Cloned
	f.facts.AcceptedSeeds = f.acceptedSeeds
	result, err := translate.Stack(want, f.facts.Facts)
	if err != nil {
		return err
	}
	f.uploads = files.uploads
	for _, w := range append(result.Warnings, files.count(want, f.facts.state)...) {
		f.warn(w)
	}
	ignored, _, _ := f.files.Remarks()
	if ignored = slices.Concat(ignored, result.Ignored); f.strict && len(ignored) > 0 {
		slices.Sort(ignored)
		return errs.Invalidf("a swarm cannot honour these fields of the Compose files:\n  %s", strings.Join(ignored, "\n  "))
	}
	return nil
}

var stackName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9_.-]*[a-zA-Z0-9])?$`)

// want reads the files, builds their images and returns the wanted stack. Errors in files are reported
// before those of the swarm. If name is empty, the stack has the name of the project.
func (f *sourceFlags) want(ctx context.Context, user caller, name string) (*compose.Stack, error) {
	if !slices.Contains([]string{resolveAlways, resolveChanged, resolveNever}, f.resolve) {
		return nil, fmt.Errorf("invalid option %s for flag --resolve-image", f.resolve)
	}
	factsCtx, cancel := context.WithCancel(ctx)
	defer cancel() // after an error in the files, nothing waits for the facts
	facts := map[string]func() (*swarmFacts, error){}
	f.onName = func(stack string) { facts[stack] = factsOf(factsCtx, user.api, stack) }
	f.Running = func() compose.Running { return running(facts[f.Name]) }
	project, err := f.loadStored(ctx, user, name)
	if err != nil {
		return nil, err
	}
	if f.files = project; name == "" && !f.Pasted {
		if name = project.Name(); name == "" {
			return nil, errs.Invalidf("the stack has no name: give it as the last argument, or set name in the Compose file")
		}
	}
	if !stackName.MatchString(name) {
		return nil, errs.Invalidf("invalid stack name: %q: name must be valid as a DNS name component", name)
	}
	want, err := project.Stack(name)
	printNotes(user, project)
	if err != nil || f.strictErr != nil && len(want.Obstacles) == 0 {
		return nil, cmp.Or(f.strictErr, err)
	}
	if facts[name] == nil { // a value has changed the name
		f.onName(name)
	}
	if f.facts, err = facts[name](); err != nil || f.storedErr != nil {
		return nil, cmp.Or(errors.Join(want.Obstacles...), err, f.storedErr)
	}
	if again, err := f.generate(ctx, user, want); err != nil {
		return nil, err
	} else if again {
		if f.files, err = f.load(ctx, user, name); err != nil {
			return nil, err
		} else if want, err = f.files.Stack(name); err != nil {
			return nil, err
		}
	}
	return want, f.complete(ctx, user, want)
}

// complete translates a stack from the files for this swarm, and builds its images. It reports all obstacles that it can
// find before it builds.
func (f *sourceFlags) complete(ctx context.Context, user caller, want *compose.Stack) error {
	for _, step := range []func() error{
		func() error { return f.facts.readPaths(ctx, user.api, want) },
		func() error { return f.planExpiry(ctx, user, want.Name) },
		func() error { return f.translate(ctx, want) },
		func() error { return f.checkMissing(want) },
		func() error { return f.useDefaultHost(ctx, user, want) },
	} {
		if err := step(); err != nil {
			return errors.Join(append(want.Obstacles, err)...)
		}
	}
	f.builds.warn, f.builds.before = f.warn, sync.OnceValue(func() error { return f.examineUnbuilt(ctx, user.api, want) })
	return f.builds.buildImages(ctx, user, want, f.facts, f.resolve)
}

// examineUnbuilt plans and examines a stack whose images are not built yet, so that errors and questions come before
// the slow builds.
func (f *sourceFlags) examineUnbuilt(ctx context.Context, api client.APIClient, want *compose.Stack) error {
	have := f.facts.state
	found := cmp.Or(checkExternal(ctx, api, want), revision.SetSums(want, f.facts.clusterID))
	revision.AssumeUnchanged(want, have)

	draft := revision.WithVersionNames(want, have)
	for i := range draft.Services { // pinImages sets the platforms in Placement, which want must not share
		task := &draft.Services[i].Spec.TaskTemplate
		task.Placement = new(*task.Placement)
	}
	_, pinErr := pinImages(ctx, nil /* resolve */, draft, have, f.facts.Seal != nil, resolveNever)
	found = cmp.Or(found, pinErr)

	d, err := f.planContent(ctx, api, revision.Content{Stack: draft}, have)
	if err != nil {
		return errors.Join(append(want.Obstacles, cmp.Or(found, err))...)
	}
	return f.examine(ctx, d, have, errors.Join(append(want.Obstacles, cmp.Or(found, d.refusal()))...))
}

// planContent completes a content from the files, and asks the leader for its plan.
func (f *sourceFlags) planContent(ctx context.Context, api client.APIClient, c revision.Content, have *revision.State) (*Deployment, error) {
	_, _, c.Unset = f.files.Remarks()
	c.Texts, c.Inactive, c.Commit = f.files.Texts(), c.Stack.Inactive, f.builds.commit
	for object, lines := range c.Stack.Translations {
		for _, line := range lines {
			c.Notes = append(c.Notes, noteSum(object[1], line))
		}
	}
	slices.Sort(c.Notes)

	return planContent(ctx, api, c, have, skepapi.Submission{Limit: f.limit, Values: f.values, OrderOptions: cluster.OrderOptions{Prune: f.prune}})
}

// examine returns all errors of a plan at once, joined with those that the caller has found, and adds the plan's risks to
// the warnings. If there is no error, it calls review for the risks instead.
func (f *sourceFlags) examine(ctx context.Context, d *Deployment, have *revision.State, found error) error {
	err := errors.Join(found, checkRenames(d, have))
	if err == nil {
		return f.review(ctx, d.Risks)
	}

	for _, r := range d.Risks {
		f.warn(r.String())
	}
	if f.Cloned && len(d.Risks) > 0 {
		f.warn("once the errors are corrected, these risks may block the commit: remove them too, or accept them then with 'skep stack accept'")
	}
	return err
}

// plan pins the images of the wanted stack, and asks the leader for its plan.
func (f *sourceFlags) plan(ctx context.Context, user caller, want *compose.Stack) (*Deployment, error) {
	external := checkExternal(ctx, user.api, want)
	have, err := f.facts.currentState(ctx, user.api)
	if err != nil {
		return nil, err
	}
	if err := revision.SetSums(want, f.facts.clusterID); err != nil {
		return nil, err
	}
	revision.AssumeUnchanged(want, have)
	if f.Pasted {
		revision.KeepEnvFiles(want, have.Live())
	}

	versioned := revision.WithVersionNames(want, have)
	var unchecked []string
	if external == nil {
		if unchecked, err = f.pinImages(ctx, user, versioned, have); err != nil {
			return nil, err
		}
	}

	d, err := f.planContent(ctx, user.api, revision.Content{Stack: versioned, File: f.portable(want, versioned)}, have)
	if err != nil {
		return nil, cmp.Or(external, err)
	}
	d.resolved, d.request.Unchecked = f.resolve != resolveNever, unchecked

	warnOfStorage(ctx, d)
	missing := warnOfMissingVolumes(ctx, d)
	if err = cmp.Or(external, d.refusal()); err == nil && f.strict && len(missing) > 0 {
		err = errs.NotFoundf("no node has these external volumes; check their names, or create them with 'skep volume create':\n  %s",
			strings.Join(missing, "\n  "))
	}
	return d, f.examine(ctx, d, have, err)
}

// pinImages asks the registries about the images of a stack, as --resolve-image and the seal say. It returns those
// that run without a digest, and of which no registry has said whether they are the newest.
func (f *sourceFlags) pinImages(ctx context.Context, user caller, want *compose.Stack,
	have *revision.State,
) (unchecked []string, err error) {
	if !f.Pasted { // the dashboard shows the notes only afterwards
		defer Announce(user.notes, "Waiting for the registries of the images (--resolve-image never skips this)")()
	}

	sealed, mode := f.facts.Seal != nil, f.resolve
	if sealed && mode == resolveNever { // the managers would ask about a new image, in the middle of the deploy
		mode = resolveChanged
	}
	unchecked, err = pinImages(ctx, func(ctx context.Context, image string) resolvedImage {
		if sealed {
			return resolveSealed(ctx, user, want.Name, image, f.withholdsAuth)
		}
		return resolveImage(ctx, user.api, user.logins, image)
	}, want, have, sealed, mode)

	if errors.As(err, new(uncheckedError)) && !f.Pasted && !f.Cloned {
		return nil, fmt.Errorf("%w, or add --resolve-image changed", err)
	}
	if f.strict && len(unchecked) > 0 {
		return nil, errs.Invalidf("nothing was changed, because %s. If only the nodes have it, "+
			"add --resolve-image changed", revision.Unchecked(unchecked[0]))
	}

	for _, image := range unchecked {
		f.warn(revision.Unchecked(image))
	}

	return unchecked, err
}

// portable returns the Compose files as one file, for the history of the stack. versioned is the stack with
// the names that its secrets and configs have in the swarm.
func (f *sourceFlags) portable(want, versioned *compose.Stack) string {
	if f.text != "" {
		return f.text
	}
	names := map[string]string{}
	for i, p := range want.Secrets {
		names[p.Name] = versioned.Secrets[i].Name
	}
	for i, p := range want.Configs {
		names[p.Name] = versioned.Configs[i].Name
	}
	text, err := f.files.Portable(want, names)
	if err != nil { // a file was removed since it was read
		return ""
	}
	return string(text)
}

// clusterID returns the id of the swarm. If the manager is starting or has no leader, the request
// to inspect the swarm waits for a while, and its error says what is wrong.
func clusterID(ctx context.Context, api client.APIClient, info swarm.Info) (string, error) {
	manager := info.ControlAvailable || slices.ContainsFunc(info.RemoteManagers, func(p swarm.Peer) bool { return p.NodeID == info.NodeID })
	switch {
	case info.ControlAvailable && info.Cluster != nil:
		return info.Cluster.ID, nil
	case !manager && (info.LocalNodeState == swarm.LocalNodeStateInactive || info.LocalNodeState == swarm.LocalNodeStateActive):
		return "", errors.New(`this node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again`)
	}
	got, err := api.SwarmInspect(ctx, client.SwarmInspectOptions{})
	return got.Swarm.ID, err
}
