package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/stack/bundle"
	"github.com/skep-dev/skep/internal/client/stack/compose/survey"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// projectFiles reads the mounted paths of a project for one translation, and records what the deploy must upload.
type projectFiles struct {
	ctx     context.Context
	stack   string
	shipped *bundle.Deployed
	pasted  bool // see compose.Source
	cloned  bool // see compose.Source
	asRoot  bool // see bundle.Scan
	uploads []upload
}

// upload is a file or folder that services mount.
type upload struct {
	*bundle.Bundle
	name   string
	source string
	skip   []string
}

// Survey implements translate.Computer.
func (f *projectFiles) Survey(p compose.Path, skip []string) (survey.Content, error) {
	if f.pasted {
		return survey.Content{}, nil
	}
	return survey.Read(f.ctx, p.Source, skip, f.cloned)
}

// Pack implements translate.Computer. It scans each path once, however many services mount it.
func (f *projectFiles) Pack(p compose.Path, skip []string, m mount.Mount) (mount.Mount, error) {
	if f.pasted {
		return m, errs.Invalidf("it is on another computer")
	}
	at := slices.IndexFunc(f.uploads, func(u upload) bool { return u.name == p.Name && slices.Equal(u.skip, skip) })
	if at < 0 {
		b, err := f.shipped.Scan(f.ctx, p.Source, skip, f.asRoot || f.cloned, m.Target)
		if err != nil {
			return m, err
		}
		at, f.uploads = len(f.uploads), append(f.uploads, upload{b, p.Name, p.Source, skip})
	}
	if m.Type == mount.TypeVolume {
		return bundle.Seed(f.uploads[at].Bundle, f.stack, m), nil
	}
	return f.uploads[at].Mount(f.stack, m.Target, m.ReadOnly), nil
}

// upload sends the files that the swarm does not have.
func (f *sourceFlags) upload(ctx context.Context, user caller) error {
	missing := rawapi.FilterConcurrently(f.uploads, http.DefaultMaxIdleConnsPerHost, func(u upload) bool {
		return rawapi.CallJSON(ctx, user.api, "GET", u.Route(f.facts.stack), nil, nil) != nil // Upload reports errors
	})
	for _, u := range missing {
		line := fmt.Sprintf("Uploading %s (%s)", u.name, units.HumanSize(float64(u.Size)))
		if size, partial := u.Changes(); partial {
			line = fmt.Sprintf("Uploading the changes of %s (%s)", u.name, units.HumanSize(float64(size)))
		}
		if !f.Cloned && u.Files > 1 {
			if ignored := survey.Ignored(ctx, u.source, u.skip); ignored != "" {
				line += ", with files that git ignores, such as " + ignored // Compose shows them to the container too
			}
		}
		if sent, err := bundle.Upload(ctx, user.api, f.facts.stack, u.Bundle); err != nil {
			return err
		} else if sent {
			fmt.Fprintln(user.out, sanitize.Text(line))
		}
	}
	return nil
}

// count sets the field Uploads of a stack, and returns a warning for each path that has lost files. Another clone of a
// project lacks those that git ignores.
func (f *projectFiles) count(want *compose.Stack, have *revision.State) (warnings []string) {
	want.Uploads = map[string]int{}
	for _, u := range f.uploads {
		want.Uploads[u.name] = max(want.Uploads[u.name], u.Files)
	}
	before := cmp.Or(have.Live().Stack, &compose.Stack{}).Uploads
	for _, name := range slices.Sorted(maps.Keys(want.Uploads)) {
		if before[name] > want.Uploads[name] {
			warnings = append(warnings, fmt.Sprintf("%s has %s, and had %d at the last deploy: the missing ones are removed on the servers",
				name, english.Count(want.Uploads[name], "file"), before[name]))
		}
	}
	return warnings
}

// checkUploads returns an error if the plan of a revision mounts uploaded files that no node has. After a restore of the
// swarm, the files of earlier revisions are lost.
func checkUploads(ctx context.Context, api client.APIClient, steps []skepapi.PlanStep, target *compose.Stack) error {
	for s, service := range writtenIn(steps, target) {
		for _, m := range cluster.MountsOf(&service.Spec) {
			if !bundle.Shipped(m) {
				continue
			}
			// The daemon asks the nodes first, and then refuses to ask a registry for files.
			_, err := api.DistributionInspect(ctx, m.Source, client.DistributionInspectOptions{})
			if rawapi.IsNoAnswer(err) { // which says nothing about the files
				return err
			}
			if errdefs.IsInvalidArgument(err) {
				return errs.NotFoundf("no node that is up has the files that this revision mounts at %s in service %s: "+
					"deploy them from the project's folder", m.Target, s.Name)
			}
		}
	}
	return nil
}
