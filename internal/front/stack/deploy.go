package stack

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/front/stack/compose"
)

// sourceFlags are the flags that select and interpret Compose files.
type sourceFlags struct {
	compose.Source
	strict  bool
	resolve string
	call    Call
	reader  Reader
	files   compose.Files // once they are read
	text    string        // of the only file, if it refers to no others

	builds buildFlags

	revision string // id of the revision that text is from, or ""; see Plan.limitTo
}

// Reader reads the Compose files of a stack.
type Reader func(ctx context.Context, stack string, src compose.Source) (compose.Files, error)

func (f *sourceFlags) add(flags *pflag.FlagSet) {
	flags.StringSliceVarP(&f.Files, "compose-file", "c", nil, `Path to a Compose file, or "-" to read from stdin`)
	flags.StringSliceVar(&f.EnvFiles, "env-file", nil, "File with variables for the Compose files (default: .env next to the first Compose file)")
	flags.StringSliceVar(&f.Profiles, "profile", nil, "Enable a profile of the Compose files")
}

func (f *sourceFlags) addPinning(flags *pflag.FlagSet) {
	flags.BoolVar(&f.strict, "strict", false, "Refuse Compose files with fields that a swarm does not support, or with missing external volumes, instead of warning")
	flags.StringVar(&f.resolve, "resolve-image", resolveAlways, fmt.Sprintf("Query the registry to resolve image digest and supported platforms (%q, %q, %q)", resolveAlways, resolveChanged, resolveNever))
}

func (f *sourceFlags) addBuilding(flags *pflag.FlagSet) {
	flags.BoolVar(&f.builds.all, "build", false, "Also build services that have both build and image, and those whose source is unchanged")
	flags.StringVar(&f.builds.node, "build-node", "", "Node to build on (default: the manager, or a node with the platform of the tasks)")
}

// load reads the Compose files. It returns as soon as ctx ends, although the reader ignores ctx.
func (f *sourceFlags) load(ctx context.Context, docker command.Cli, stack string) (compose.Files, error) {
	f.Stdin = docker.In()
	if !f.Alone {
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
func printNotes(docker command.Cli, p compose.Files) {
	_, notes := p.Remarks()
	for _, n := range notes {
		fmt.Fprintln(docker.Err(), n)
	}
}

// reportIgnored warns of the fields that a swarm does not support, or returns them as an error if
// --strict is set.
func (f *sourceFlags) reportIgnored(w io.Writer, p compose.Files) error {
	fields, _ := p.Remarks()
	if len(fields) == 0 {
		return nil
	}
	if f.strict {
		return errs.Invalidf("a swarm cannot honour these fields of the Compose files:\n  %s", strings.Join(fields, "\n  "))
	}
	var short []string // without the services' names, since most fields are in several services
	for _, field := range fields {
		if parts := strings.SplitN(field, ".", 3); len(parts) == 3 {
			field = parts[2]
		}
		short = append(short, field)
	}
	slices.Sort(short)
	_, err := fmt.Fprintf(w, "Ignoring unsupported options: %s\n\n", strings.Join(slices.Compact(short), ", "))
	return err
}

// runFlags are the flags about carrying out a plan.
type runFlags struct {
	dryRun, confirm, detach, quiet bool
	prune, sendAuth                bool
	timeout                        time.Duration

	undos []func(context.Context) error // remove the objects that this deployment has created
}

func (f *runFlags) add(flags *pflag.FlagSet) {
	flags.BoolVar(&f.dryRun, "dry-run", false, "Print what would change, and change nothing")
	flags.BoolVar(&f.confirm, "confirm", false, "Print what will change and ask for confirmation")
	flags.BoolVarP(&f.detach, "detach", "d", false, "Exit immediately instead of waiting for the stack services to converge")
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "Suppress progress output")
	flags.DurationVar(&f.timeout, "timeout", defaultTimeout, "Maximum time to wait until the stack is ready; 0 for no limit")
	flags.BoolVar(&f.sendAuth, "with-registry-auth", false, "Send registry authentication details to Swarm agents")
}

const deployLong = `Deploy a new stack or update an existing stack

Objects that already match the Compose files are not changed. The command waits
until all services are ready and all jobs are done. With --detach it still waits
for those that other services depend on.

A service with "build" and no "image" is built on the swarm if its source has
changed. The nodes get the image from each other, without a registry.

The exit code is 0 if the stack is ready, 1 if it was refused or could not be
changed, and 2 if it was changed but is not ready.`

func deployCommand(docker command.Cli, read Reader, builder Builder, call Call) *cobra.Command {
	src := sourceFlags{call: call, reader: read, builds: buildFlags{builder: builder}}
	var run runFlags
	cmd := &cobra.Command{
		Use: "deploy [OPTIONS] STACK", Aliases: []string{"up"}, Short: "Deploy a new stack or update an existing stack", Long: deployLong,
		Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			src.builds.dryRun, src.builds.quiet = run.dryRun, run.quiet
			want, err := src.want(cmd.Context(), docker, args[0])
			if err != nil {
				return err
			}
			return run.carryOut(cmd.Context(), docker, func(ctx context.Context) (*Plan, *State, error) {
				return src.plan(ctx, docker, want, run.prune)
			})
		},
	}
	src.add(cmd.Flags())
	src.addPinning(cmd.Flags())
	src.addBuilding(cmd.Flags())
	run.add(cmd.Flags())
	cmd.Flags().BoolVar(&run.prune, "prune", false, "Prune services and networks that are no longer referenced")
	return cmd
}

func diffCommand(docker command.Cli, read Reader, builder Builder, call Call) *cobra.Command {
	src := sourceFlags{call: call, reader: read, builds: buildFlags{builder: builder, dryRun: true}}
	var prune, exitCode bool
	cmd := &cobra.Command{
		Use: "diff [OPTIONS] STACK", Short: "Show what a deploy would change",
		Long: "Show what a deploy would change\n\n" +
			"Without a Compose file, show what has changed in the swarm since the last deploy,\nwhich deploying again would revert.",
		Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			plan, err := src.compare(cmd.Context(), docker, args[0], prune)
			if err != nil {
				return err
			}
			plan.Print(docker.Out(), painter(docker.Out()))
			if exitCode && plan.Changes() {
				return dockercli.StatusError{StatusCode: 2}
			}
			return nil
		},
	}
	src.add(cmd.Flags())
	src.addPinning(cmd.Flags())
	src.addBuilding(cmd.Flags())
	cmd.Flags().BoolVar(&prune, "prune", false, "Prune services and networks that are no longer referenced")
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "Exit with 2 if anything would change")
	return cmd
}

// compare returns the plan for `stack diff`: to the Compose files or, without any, to the newest revision.
func (f *sourceFlags) compare(ctx context.Context, docker command.Cli, stack string, prune bool) (*Plan, error) {
	if len(f.Files) > 0 {
		want, err := f.want(ctx, docker, stack)
		if err != nil {
			return nil, err
		}
		plan, _, err := f.plan(ctx, docker, want, prune)
		return plan, err
	}
	if err := checkName(stack); err != nil {
		return nil, err
	}
	plan, _, err := planRevision(ctx, docker.Client(), stack, 0, true)
	return plan, err
}

var stackName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9_.-]*[a-zA-Z0-9])?$`)

// want reads the files, builds their images and returns the wanted stack. Errors in files are reported
// before any request to the swarm.
func (f *sourceFlags) want(ctx context.Context, docker command.Cli, name string) (*compose.Stack, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	if !stackName.MatchString(name) {
		return nil, errs.Invalidf("invalid stack name: %q: name must be valid as a DNS name component", name)
	}
	if !slices.Contains([]string{resolveAlways, resolveChanged, resolveNever}, f.resolve) {
		return nil, fmt.Errorf("invalid option %s for flag --resolve-image", f.resolve)
	}
	project, err := f.load(ctx, docker, name)
	if err != nil {
		return nil, err
	}
	f.files = project
	want, err := project.Stack(name)
	printNotes(docker, project)
	if err != nil {
		return nil, err
	}
	if err := f.reportIgnored(docker.Err(), project); err != nil {
		return nil, err
	}
	return want, f.builds.buildImages(ctx, docker, want)
}

// plan compares the wanted stack with the present one.
func (f *sourceFlags) plan(ctx context.Context, docker command.Cli, want *compose.Stack, prune bool) (*Plan, *State, error) {
	api := docker.Client()
	info, err := api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, nil, err
	}
	id, err := clusterID(ctx, api, info.Info.Swarm)
	if err != nil {
		return nil, nil, err
	}
	if err := checkExternal(ctx, api, want); err != nil {
		return nil, nil, err
	}
	have, err := read(ctx, api, want.Name)
	if err != nil {
		return nil, nil, err
	}
	if err := setSums(want, id); err != nil {
		return nil, nil, err
	}
	versioned := withVersionNames(want, have)
	stop := func() {}
	if !f.Alone { // the dashboard shows the output only afterwards
		stop = Announce(docker.Err(), "Waiting for the registries of the images (--resolve-image never skips this)")
	}
	err = pinImages(ctx, api, docker.ConfigFile(), versioned, have, f.resolve)
	if stop(); err != nil {
		return nil, nil, err
	}
	plan := NewPlan(versioned, have, prune)
	plan.keepSource(f.portable(want, versioned), f.files.Texts(), f.builds.commit)
	plan.limitTo(f.revision)
	plan.digestsResolved = f.resolve != resolveNever
	plan.warnOfStorage(ctx, api)
	if err := cmp.Or(plan.checkPossible(), plan.checkRenames(ctx, docker, f.call, have)); err != nil {
		return nil, nil, err
	}
	if err = plan.check(ctx, docker, f.call, have); err == nil && f.strict && len(plan.missingVolumes) > 0 {
		err = errs.NotFoundf("no node has these external volumes; check their names, or create them with 'skep volume create':\n  %s",
			strings.Join(plan.missingVolumes, "\n  "))
	}
	return plan, have, err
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
	images := map[string]string{}
	for _, s := range want.Services {
		if s.Built {
			images[s.Name] = s.Spec.TaskTemplate.ContainerSpec.Image
		}
	}
	text, err := f.files.Portable(want.Name, names, images)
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

// checkPossible returns an error for changes that the swarm would refuse in the middle of the
// deployment.
func (p *Plan) checkPossible() error {
	for _, s := range p.Steps {
		if s.Kind == KindNetwork && s.Verb == Create && slices.Contains([]string{"bridge", "macvlan", "ipvlan", "host", "null", "none"}, s.Network.Driver) {
			return errs.Invalidf("network %s: the driver %s makes a network of one host, which services cannot use: leave it out, and it is an overlay network", s.Name, s.Network.Driver)
		}
		if s.Kind == KindService && s.Verb == Update && slices.ContainsFunc(s.Changes, func(c Change) bool { return c.Field == "mode" }) {
			return errs.Invalidf("service %s: service mode change is not allowed: remove the service first", s.Name)
		}
	}
	return nil
}

// carryOut prints the plan, asks for confirmation, applies the plan and waits for its services, as
// the flags say.
func (f *runFlags) carryOut(ctx context.Context, docker command.Cli, planNow func(context.Context) (*Plan, *State, error)) error {
	if f.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, f.timeout, errTimeout)
		defer cancel()
	}
	plan, have, err := planNow(ctx)
	if err != nil {
		return err
	}
	if f.dryRun || f.confirm {
		plan.Print(docker.Out(), painter(docker.Out()))
	}
	if f.dryRun {
		return nil
	}
	if f.confirm && plan.Changes() {
		fmt.Fprintln(docker.Out())
		if err := Confirm(ctx, docker); err != nil {
			return err
		}
		was := plan
		if plan, have, err = planNow(ctx); err != nil {
			return err
		}
		if !was.equal(plan) {
			return errs.Conflictf("the stack has been changed since the plan was made: nothing was done; see the new plan first")
		}
	}
	for try := 1; ; try++ {
		err := f.apply(ctx, docker, plan, have, try == maxTries)
		if !temporary(err) || ctx.Err() != nil || try == maxTries {
			return err
		}
		// The new plan continues with what has been created.
		fmt.Fprintf(docker.Err(), "%v\nThe deploy goes on once the managers answer again.\n", err)
		if plan, have, err = f.replan(ctx, planNow); err != nil {
			return err
		}
		plan.resumed = true
	}
}

// These limit the tries of a deployment after a temporary error, such as the loss of the leader.
const (
	maxTries  = 5
	maxOutage = time.Minute // how long one try waits for managers
)

// temporary reports whether an error means that managers have no leader, or that the daemon does
// not answer.
func temporary(err error) bool {
	return errdefs.IsUnavailable(err) || client.IsErrConnectionFailed(err)
}

// replan makes a new plan as soon as the managers answer.
func (f *runFlags) replan(ctx context.Context, planNow func(context.Context) (*Plan, *State, error)) (plan *Plan, have *State, err error) {
	deadline := time.Now().Add(maxOutage)
	err = poll(ctx, pollInterval, func() (bool, error) {
		var err error
		plan, have, err = planNow(ctx)
		if temporary(err) && time.Now().Before(deadline) {
			return false, nil
		}
		return err == nil, err
	})
	return plan, have, err
}

// apply makes one try to carry out a plan, waits for the services unless --detach is set, and records the outcome in
// the revision. lastTry means that no other try follows a temporary error.
func (f *runFlags) apply(ctx context.Context, docker command.Cli, plan *Plan, have *State, lastTry bool) error {
	w := newWatcher(docker.Client(), plan.Stack.Name, have)
	show := &progress{out: docker.Err(), paint: painter(docker.Err()), quiet: f.quiet}
	a := newApplier(have)
	a.api, a.cfg, a.sendAuth, a.out, a.err = docker.Client(), docker.ConfigFile(), f.sendAuth, docker.Out(), docker.Err()
	a.wait = func(ctx context.Context, s *compose.Service) error {
		defer show.clear()
		return w.awaitDependencies(ctx, s, show)
	}
	a.undos, a.lastTry = f.undos, lastTry
	err := a.apply(ctx, plan)
	f.undos = a.undos
	result := unfinished
	defer func() {
		if err := recordOutcome(ctx, a.api, plan, result); err != nil {
			fmt.Fprintf(docker.Err(), "The history of the stack does not show how this deploy has ended: %v\n", err)
		}
	}()
	if err != nil {
		result = outcomeOf(err)
		return notServing(err)
	}
	if f.detach {
		result = applied
		return nil
	}
	if err := w.awaitServing(ctx, servicesOf(plan), plan.Changes() || plan.resumed, show); err != nil {
		if ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTimeout) {
			fmt.Fprintf(docker.Err(), "The stack goes on in the background. 'skep stack ps %s' shows how far it is.\n", plan.Stack.Name)
		}
		result = outcomeOf(err)
		return notServing(err)
	}
	if err := checkSuperseded(ctx, docker.Client(), plan, have); err != nil {
		return notServing(err)
	}
	result = served
	if !f.quiet {
		tasks, state := 0, a.checkSites(ctx, plan)
		for _, name := range servicesOf(plan) {
			tasks += w.state[name].Serving
		}
		fmt.Fprintf(docker.Out(), "Stack %s %s: %s, %s%s\n", plan.Stack.Name, state, count(len(plan.Stack.Services), "service"),
			count(tasks, "task"), unchanged(plan))
	}
	return nil
}

// unchanged returns the remark for the summary of a deployment that has changed nothing, or "".
func unchanged(p *Plan) string {
	if p.Changes() || p.resumed {
		return ""
	}
	return "; nothing had to change"
}

func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Confirm asks on the terminal whether to carry out a plan. It returns an error if there is none.
func Confirm(ctx context.Context, docker command.Cli) error {
	if !docker.In().IsTerminal() {
		return errors.New("--confirm asks on a terminal, and there is none: nothing was changed")
	}
	return Ask(ctx, docker, "Continue?")
}

// Ask asks a question on the terminal, and returns an error unless the answer is yes.
func Ask(ctx context.Context, docker command.Cli, question string) error {
	fmt.Fprint(docker.Out(), question+" [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(io.LimitReader(docker.In(), 1<<10)).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case a := <-answer:
		if a != "y" && a != "yes" {
			return errors.New("nothing was changed")
		}
		return nil
	}
}
