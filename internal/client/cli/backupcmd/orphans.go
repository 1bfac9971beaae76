package backupcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"

	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
)

// orphans are the backups that belong to no service. They may be the last copy of their data, so retention keeps them.
type orphans struct {
	services  []string            // sorted
	snapshots map[string][]string // short ids, by the URL of their repository
}

// findOrphans returns the stored backups of volumes and dumps that have no Owner and are in a writable target. It returns
// none for a client that cannot list the targets, since only an admin can delete backups.
func findOrphans(ctx context.Context, docker command.Cli, all []cluster.Backup) orphans {
	o := orphans{snapshots: map[string][]string{}}
	all = slices.DeleteFunc(slices.Clone(all), func(b cluster.Backup) bool { return !b.OfService() || !b.Stored() || b.Owner != "" })
	if len(all) == 0 {
		return o
	}
	targets, _ := getTargets(ctx, docker)
	for _, t := range targets {
		for _, b := range all {
			if b.Target == t.Name && !t.ReadOnly {
				url := t.URL + "/" + b.Repository
				o.services, o.snapshots[url] = append(o.services, b.Service), append(o.snapshots[url], fmt.Sprintf("%.8s", b.Snapshot))
			}
		}
	}
	o.services = slices.Compact(slices.Sorted(slices.Values(o.services)))
	return o
}

func (o orphans) summary() string {
	return "The backups of removed services never expire: " + strings.Join(o.services, ", ") + "."
}

// mentionOrphans says which of the listed backups never expire.
func mentionOrphans(ctx context.Context, docker command.Cli, listed []cluster.Backup) {
	if o := findOrphans(ctx, docker, listed); len(o.services) > 0 {
		fmt.Fprintln(display.PlainWriter{Writer: docker.Err()}, o.summary(), "'skep backup prune' shows how to delete them.")
	}
}

// explainOrphans prints the commands that delete the backups which no prune deletes.
func explainOrphans(ctx context.Context, docker command.Cli) {
	all, _ := getBackups(ctx, docker) // the result of the prune does not depend on this
	o, out := findOrphans(ctx, docker, all), display.PlainWriter{Writer: docker.Err()}
	if len(o.services) == 0 {
		return
	}
	fmt.Fprintln(out, o.summary(), "If you no longer need their data, delete them with restic:")
	for _, url := range slices.Sorted(maps.Keys(o.snapshots)) {
		fmt.Fprintf(out, "  restic -r %q forget --prune %s\n", url, strings.Join(o.snapshots[url], " "))
	}
	fmt.Fprintln(out, "Then run 'skep backup check --quick', which reports them as lost, and 'skep backup accept'.")
}
