package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

func backUpService(ctx context.Context, v *visit) (*change, error) {
	svc, _, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	return runBackups(v, "/skep/services/"+url.PathEscape(svc.ID)+"/backup", &change{
		Title: "Back up " + svc.Spec.Name, Commands: equivalentCommand("backup", "run", svc.Spec.Name),
	}), nil
}

func backUpSwarm(_ context.Context, v *visit) (*change, error) {
	return runBackups(v, pathBackups+"/run", &change{Title: "Back up all services and the swarm", Commands: equivalentCommand("backup", "run")}), nil
}

// runBackups completes a change that requests backups. It fails if the manager refuses one of them.
func runBackups(v *visit, path string, c *change) *change {
	c.Button, c.Said = "Back up", "The backup is requested"
	c.Notes = []string{"A task is frozen or stopped while its last changes are copied, as in a scheduled backup."}
	c.apply = func(ctx context.Context) ([]string, error) {
		var runs []backupRow
		err := v.call(ctx, "POST", path, nil, nil, &runs)
		for _, b := range runs {
			if b.State == cluster.BackupFailed {
				err = errors.Join(err, errs.Conflictf("%s: %s", b.Subject(), b.Err))
			}
		}
		return nil, err
	}
	return c
}

func restoreBackup(ctx context.Context, v *visit) (*change, error) {
	var backups []backupRow
	if err := v.get(ctx, pathBackups, nil, &backups); err != nil {
		return nil, err
	}
	at := slices.IndexFunc(backups, func(b backupRow) bool { return b.ID == v.PathValue("id") && b.Restorable() })
	if at < 0 {
		return nil, errs.NotFoundf("there is no such backup any more")
	}
	b, req, plan := backups[at], skepapi.ServiceRestore{Service: backups[at].ID, DryRun: true}, skepapi.RestorePlan{}
	route := pathBackups + "/restore"
	if err := v.call(ctx, "POST", route, nil, req, &plan); err != nil {
		return nil, err
	}
	for _, r := range plan.Restores {
		b.Volumes = r.Transfer.Volumes
	}
	var volumes []skepapi.NodeVolume
	if err := v.get(ctx, "/skep/volumes", nil, &volumes); err != nil {
		return nil, err
	}
	users := []string{cmp.Or(b.Owner, b.Service)}
	for _, o := range volumes {
		if (&cluster.Transfer{Volumes: b.Volumes}).Has(o.Name) {
			users = append(users, o.Services...)
		}
	}
	slices.Sort(users)
	origin := "on " + b.Node
	if b.Swarm != "" {
		origin = "by another swarm"
	} else if b.Node == "" {
		origin = "for " + b.Subject()
	}
	loss := "The service loses what it has written since."
	if b.Suspect != "" {
		loss += " The backup looks incomplete: " + b.Suspect + "."
	}
	return &change{
		Title: "Restore " + b.Subject(), Button: "Restore", Danger: true, Commands: equivalentCommand("backup", "restore", b.ID),
		Warning: fmt.Sprintf("This overwrites the data in %s with the backup that was made %s at %s. %s",
			volumeNames(b.Volumes), origin, b.Time().UTC().Format(cluster.BackupTime), loss),
		Notes: []string{
			"The backup is fetched and verified first. Then the tasks that use the data stop, and start with the restored data: those of " +
				joinNames(slices.Compact(users)) + ".",
			"The present data is kept under another name until you remove it under Volumes.",
		},
		Said: b.Subject() + " is being restored",
		apply: func(ctx context.Context) ([]string, error) {
			return nil, v.call(ctx, "POST", route, nil, skepapi.ServiceRestore{Service: b.ID}, nil)
		},
	}, nil
}
