package dashboard

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const pathRemovals = "/skep/removals"

// readRemoval sets Removal, and the status of a stack that is removed or being purged.
func (a *application) readRemoval(ctx context.Context, s *source) {
	all, _ := readDetails[[]skepapi.RemovedStack](ctx, s, pathRemovals)
	if at := slices.IndexFunc(all, func(r skepapi.RemovedStack) bool { return r.Name == a.Name }); at >= 0 {
		a.Removal = all[at]
	}

	switch {
	case a.Removal.Purging:
		a.Status = overview.Status{Mark: overview.Busy, Word: "being purged"}
	case !a.Removal.Removed.IsZero() && a.Mark == overview.Off:
		a.Word = "removed"
	}
}

// keepsDataOf reports whether a stack has data in a volume, by one of its services or, without those, by its label.
func keepsDataOf(o skepapi.NodeVolume, stack string, services []serviceRow) bool {
	if len(services) == 0 {
		return o.Directory == "" && o.Labels[cluster.LabelStack] == stack
	}

	return hasData(o) && slices.ContainsFunc(services, func(r serviceRow) bool { return slices.Contains(o.Services, r.FullName()) })
}

func (h *Handler) removeStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	services, err := v.servicesOfStack(ctx, name)
	if err != nil {
		return nil, err
	}

	stays := h.stackClient(v).PlanRemoval(ctx, name)
	c := &change{
		Warning: outageWarning(ctx, v.source, services...),
		Title:   "Remove " + name, Button: "Remove", Danger: true, Commands: equivalentCommand("stack", "rm", name),
		Said: name + " is removed", URL: Path + "stacks",
		Notes: append([]string{"All its services, networks, secrets and configs go, and so does its history."}, stack.RemovalNotes(name, stays)...),
		apply: func(ctx context.Context) ([]string, error) { return nil, h.stackClient(v).Remove(ctx, name) },
	}
	c.warnOfEach(stays.Warnings)

	return c, nil
}

func (h *Handler) purgeStack(ctx context.Context, v *visit) (*change, error) {
	name := v.PathValue("name")
	p, err := h.stackClient(v).PlanPurge(ctx, name, false)
	if err != nil {
		return nil, err
	}

	c := &change{
		Title: "Purge " + name, Button: "Remove all of this for good", Danger: true, Commands: equivalentCommand("stack", "rm", "--purge", name),
		Said: name + " is purged", URL: Path + "stacks",
	}
	if p.LosesValues { // the warning says so, and is a part of what the user confirms
		if p, err = h.stackClient(v).PlanPurge(ctx, name, true); err != nil {
			return nil, err
		}
		c.Button, c.Commands = "Remove all of this without a backup", equivalentCommand("stack", "rm", "--purge", "--no-backup", name)
		p.Notes = append(p.Notes, "To keep its values, first add a target on the page Backups.")
	}

	for _, s := range p.Steps {
		c.Steps = append(c.Steps, step{Sign: "−", Verb: string(s.Verb), Kind: string(s.Kind), Name: s.Name})
	}
	for _, o := range p.Volumes {
		backup := "it has no backup"
		if !o.LastBackup.IsZero() {
			backup = "its last backup is from " + o.LastBackup.UTC().Format(cluster.BackupTime)
		}
		c.Steps = append(c.Steps, step{Sign: "−", Verb: string(skepapi.Remove), Kind: "volume", Name: o.Name, Note: "on " + o.Node + "; " + backup})
	}

	c.Notes = p.Notes
	c.warnOfEach(p.Warnings)
	c.apply = func(ctx context.Context) ([]string, error) {
		if err := p.Run(ctx); err != nil {
			return nil, err
		}
		return []string{p.Outcome()}, nil
	}

	return c, nil
}

// warnOfEach adds warnings of the managers as sentences.
func (c *change) warnOfEach(warnings []string) {
	for _, text := range warnings {
		c.warn("Warning: " + strings.TrimSuffix(text, ".") + ".")
	}
}
