package stack

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Client deploys stacks for other programs than the command line, such as the dashboard.
type Client struct {
	API    client.APIClient
	Config *configfile.ConfigFile // has the credentials of registries; it may be nil
	Read   Reader
	// KeepImages makes Deploy ask registries only about the images that the file changes.
	KeepImages bool
	// Values changes the stack's stored values for the plan of Deploy. The caller stores it.
	Values skepapi.ValuesChange
}

// Deployment is a plan that can be carried out.
type Deployment struct {
	*deploy.Plan
	Notes  []string // what the user should know of the file
	Exists bool     // the stack has services already
	// Overwritten lists the changes since the last deploy that the plan undoes.
	Overwritten []string
	// Losses says which writes a rollback with data gives up.
	Losses []string

	out  *output
	plan func(context.Context) (*deploy.Plan, *deploy.State, error)
}

// Revisions returns the revisions of a stack, the newest first.
func (c Client) Revisions(ctx context.Context, stack string) ([]deploy.Revision, error) {
	have, err := deploy.Read(ctx, c.API, stack)
	if err != nil {
		return nil, err
	}
	if err := have.CheckHistory(stack); err != nil {
		return nil, err
	}
	readDeploys(ctx, have, c.API, stack)
	slices.Reverse(have.Revisions)
	return have.Revisions, nil
}

// Deploy plans the deployment of a Compose file, which may refer to no other files. With prune,
// services and networks that it does not have are removed. If the file comes from a limited
// client's revision, revision is its id, and the deployment has no more rights than that client.
func (c Client) Deploy(ctx context.Context, stack, file, revision string, prune bool) (*Deployment, error) {
	src, out := c.pasted(file)
	src.revision, src.prune = revision, prune
	want, err := src.want(ctx, out, stack)
	if err != nil {
		return nil, err
	}
	out.run.source = src
	return out.deployment(ctx, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) { return src.plan(ctx, out, want) })
}

// pasted returns the source of a Compose file that may refer to no other files.
func (c Client) pasted(file string) (*sourceFlags, *output) {
	out := &output{client: c, in: file}
	src := &sourceFlags{Source: compose.Source{Files: []string{"-"}, Pasted: true}, resolve: resolveAlways, findings: &out.run.findings, reader: c.Read, text: file}
	src.values = c.Values
	if c.KeepImages {
		src.resolve = resolveChanged
	}
	return src, out
}

// SelfContained reports whether a revision has one text that Deploy understands as it was meant. That is not so if the
// text needs variables that the stack does not store, other files or a build.
func (c Client) SelfContained(ctx context.Context, r deploy.Revision) bool {
	if len(r.Texts) != 1 {
		return false
	}
	src := sourceFlags{Source: compose.Source{Files: []string{"-"}, Pasted: true}, reader: c.Read}
	files, err := src.loadStored(ctx, &output{client: c, in: r.Texts[0].Content}, r.Stack.Name)
	if err != nil {
		return false
	}
	resolved, err := files.Portable(&compose.Stack{Name: r.Stack.Name}, nil)
	return err == nil && string(resolved) == r.File
}

// Rollback plans the return to the revision o.BackTo.
func (c Client) Rollback(ctx context.Context, stack string, o cluster.DeployOptions) (*Deployment, error) {
	out := &output{client: c}
	return out.deployment(ctx, func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
		return planRollback(ctx, out, stack, o, false /* ownRights */, &out.run.findings)
	})
}

// Remove removes all that a stack has. It does not wait until its tasks have ended.
func (c Client) Remove(ctx context.Context, stack string) error {
	out := &output{client: c}
	if err := removeStack(ctx, out, stack, true /* detach */); err != nil {
		return fmt.Errorf("%w: %s", err, strings.Join(out.lines(), "; "))
	}
	return nil
}

// ParseSealLists parses the lists of a seal, which are written as in the flags of `stack seal`.
func ParseSealLists(hostNames, ports, addresses, registries, images []string) (cluster.SealLists, error) {
	return (&sealLists{hostNames: hostNames, ports: ports, addresses: addresses, registries: registries, images: images}).parse()
}

// Run carries the plan out and returns its warnings: the output without the lines that announce each step. It does
// not wait until the services run, except for those that others depend on.
func (d *Deployment) Run(ctx context.Context) (lines []string, err error) {
	d.out.reset()
	run := &d.out.run
	run.detach, run.quiet, run.accepted, run.warnings = true, true, d.Risks, nil // the user has seen the risks and warnings
	err = run.carryOut(ctx, d.out, d.plan)
	for _, line := range append(d.out.lines(), run.warnings...) {
		if !strings.HasPrefix(line, "Creating ") && !strings.HasPrefix(line, "Updating ") && !strings.HasPrefix(line, "Removing ") &&
			!slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return lines, err
}

// output is the part of docker's command line that a deployment uses. It keeps what is printed.
type output struct {
	command.Cli // nil, since nothing else is used
	client      Client
	run         runFlags
	in          string
	text        bytes.Buffer
}

// deployment makes a plan now. The first try of Run uses that plan, and later tries make new ones.
func (o *output) deployment(ctx context.Context, planNow func(context.Context) (*deploy.Plan, *deploy.State, error)) (*Deployment, error) {
	plan, have, err := planNow(ctx)
	if err != nil {
		return nil, err
	}
	first := true
	d := &Deployment{Plan: plan, Notes: slices.Concat(o.lines(), o.run.warnings, plan.Exceptions), Exists: len(have.Services) > 0, Overwritten: overwritten(plan, have), out: o}
	if len(have.Restores) > 0 {
		d.Losses = lossesOf(have)
	}
	d.plan = func(ctx context.Context) (*deploy.Plan, *deploy.State, error) {
		if first {
			first = false
			return plan, have, nil
		}
		return planNow(ctx)
	}
	return d, nil
}

func (o *output) lines() (all []string) {
	for line := range strings.Lines(o.text.String()) {
		if line = strings.TrimSpace(line); line != "" {
			all = append(all, line)
		}
	}
	return all
}

func (o *output) reset() { o.text.Reset() }

// Client implements command.Cli.
func (o *output) Client() client.APIClient { return o.client.API }

// In implements command.Cli.
func (o *output) In() *streams.In { return streams.NewIn(io.NopCloser(strings.NewReader(o.in))) }

// Out implements command.Cli.
func (o *output) Out() *streams.Out { return streams.NewOut(&o.text) }

// Err implements command.Cli.
func (o *output) Err() *streams.Out { return streams.NewOut(&o.text) }

// ConfigFile implements command.Cli.
func (o *output) ConfigFile() *configfile.ConfigFile {
	if o.client.Config == nil {
		return configfile.New("")
	}
	return o.client.Config
}
