package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/docker/cli/cli/config/configfile"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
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

// caller returns the caller for a Compose file that may refer to no other files. It writes its notes to notes.
func (c Client) caller(file string, notes io.Writer) caller {
	return caller{api: c.API, logins: cmp.Or(c.Config, configfile.New("")), in: strings.NewReader(file), out: notes, notes: notes}
}

// Contents returns what the kept revisions of a stack run, the newest first.
func (c Client) Contents(ctx context.Context, stack string) ([]revision.Content, error) {
	have, err := revision.Read(ctx, c.API, stack)
	switch {
	case err != nil:
		return nil, err
	case have.Hidden:
		return nil, errs.Deniedf("the files of stack %s need the role operate, since they have the values of variables", stack)
	case have.Empty():
		return nil, errs.NotFoundf("nothing found in stack: %s", stack)
	}

	slices.Reverse(have.Contents)
	return have.Contents, nil
}

// Deploy plans the deployment of a Compose file, which may refer to no other files. With prune, services and networks
// that it does not have are removed. If the file comes from a limited client's content, limit is the id of that, and the
// deployment has no more rights than that client.
func (c Client) Deploy(ctx context.Context, stack, file, limit string, prune bool) (*Deployment, error) {
	var notes strings.Builder
	src, user := c.pasted(file), c.caller(file, &notes)
	src.limit, src.prune = limit, prune

	want, err := src.want(ctx, user, stack)
	if err != nil {
		return nil, err
	}
	d, err := src.plan(ctx, user, want)
	if err != nil {
		return nil, err
	}

	d.Notes = slices.Concat(linesOf(notes.String()), src.warnings, d.Warnings)
	return d, nil
}

// pasted returns the source of a Compose file that may refer to no other files.
func (c Client) pasted(file string) *sourceFlags {
	src := &sourceFlags{
		Source: compose.Source{Files: []string{"-"}, Pasted: true}, resolve: resolveAlways, findings: &findings{},
		reader: c.Read, text: file, values: c.Values,
	}
	if c.KeepImages {
		src.resolve = resolveChanged
	}
	return src
}

// linesOf returns the lines of a text that are not blank.
func linesOf(text string) (all []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			all = append(all, line)
		}
	}
	return all
}

// SelfContained reports whether a revision has one text that Deploy understands as it was meant. That is not so if the
// text needs variables that the stack does not store, other files or a build.
func (c Client) SelfContained(ctx context.Context, r revision.Content) bool {
	if len(r.Texts) != 1 {
		return false
	}
	if r.Texts[0].Content == r.File {
		return true
	}

	src := sourceFlags{Source: compose.Source{Files: []string{"-"}, Pasted: true}, reader: c.Read}
	src.values = c.withoutStoredSince(ctx, r) // File was made without them
	files, err := src.loadStored(ctx, c.caller(r.Texts[0].Content, io.Discard), r.Stack.Name)
	if err != nil {
		return false
	}
	resolved, err := files.Portable(&compose.Stack{Name: r.Stack.Name}, nil)
	return err == nil && string(resolved) == r.File
}

// Rollback plans the return to a revision.
func (c Client) Rollback(ctx context.Context, stack string, backTo int, o cluster.OrderOptions) (*Deployment, error) {
	d, err := planRollback(ctx, c.API, stack, skepapi.Submission{BackTo: backTo, OrderOptions: o})
	if err != nil {
		return nil, err
	}

	d.Notes, d.Exists = d.Warnings, true
	return d, nil
}

// TakeFrom plans a promotion or a copy from another stack, as the cause says.
func (c Client) TakeFrom(ctx context.Context, stack, from string, cause cluster.Cause) (*Deployment, error) {
	if err := checkName(from); err != nil {
		return nil, err
	}

	d, err := newDeployment(ctx, c.API, stack, skepapi.Submission{Cause: cause, From: from})
	if err != nil {
		return nil, err
	}
	if cause == cluster.ByPromotion {
		d.request.FromRevision = d.From.Number
	}

	d.Notes, d.Exists = slices.Concat(d.Copied, d.Warnings), true
	return d, d.refusal()
}

// PlanRemoval returns what Remove leaves of a stack, as far as that is known.
func (c Client) PlanRemoval(ctx context.Context, stack string) skepapi.StackInventory {
	return announceRemoval(ctx, c.API, stack, skepapi.RemovalRequest{DryRun: true})
}

// Remove removes the services, networks, secrets and configs of a stack. It does not wait until its tasks have ended.
func (c Client) Remove(ctx context.Context, stack string) error {
	var notes strings.Builder
	if err := (removeFlags{detach: true}).removeStack(ctx, c.caller("", &notes), stack); err != nil {
		return fmt.Errorf("%w: %s", err, strings.Join(linesOf(notes.String()), "; "))
	}
	return nil
}

// ParseSealLists parses the lists of a seal, which are written as in the flags of `stack seal`.
func ParseSealLists(hostNames, ports, addresses, registries, images []string) (cluster.SealLists, error) {
	return (&sealLists{hostNames: hostNames, ports: ports, addresses: addresses, registries: registries, images: images}).parse()
}
