package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/mod/semver"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/version"
)

// UpgradeOptions are the options of Upgrade.
type UpgradeOptions struct {
	Options
	// Backup backs the swarm up. It gets a manager, which may run any release. If Backup is nil, no backup is made.
	Backup func(ctx context.Context, manager *Login) error
	// ReplaceGateways replaces the gateways by those of the installed version.
	ReplaceGateways func(ctx context.Context, manager client.APIClient) error
}

// upgrader upgrades the nodes of a swarm.
type upgrader struct {
	*session
	members    []*member
	waves      [][]*member // see planWaves
	atOnce     bool        // all managers are one wave
	backupHost *host       // nil if no backup is made
	unlockKey  string
}

// Upgrade installs a release on all nodes. It stops at the first failure, and skips the nodes that have the release, so
// it continues what was interrupted.
func Upgrade(ctx context.Context, o UpgradeOptions) error {
	u := &upgrader{session: &session{Options: o.Options}}
	defer u.close()
	err := u.open(ctx)
	if err == nil && u.manager == nil {
		err = errors.New("the current context is not a manager of a swarm: name one as the first host")
	}
	if err == nil {
		err = u.plan(ctx)
	}
	if err != nil {
		return withHint(ctx, err, unchanged)
	}
	if o.Backup != nil {
		u.backupHost = chooseBackupHost(u.members)
	}
	u.printPlan()
	if err := u.Confirm(ctx); err != nil {
		return err
	}
	if u.backupHost != nil {
		if err := o.Backup(ctx, &Login{u.backupHost}); err != nil {
			return withHint(ctx, fmt.Errorf("the backup: %w", err), unchanged+" To go on without a backup, use --no-backup.")
		}
	}
	tiedBefore, known := u.tiedVolumes(ctx)
	err = u.apply(ctx)
	if err == nil {
		err = u.replaceGateways(ctx, o.ReplaceGateways)
	}
	if err != nil {
		return withHint(ctx, err, "The upgrade has stopped. Fix that, and run the same command again to go on.")
	}
	u.say("All nodes run skep %s.", describe(u.release.Build))

	tied, _ := u.tiedVolumes(ctx)
	if tied = slices.DeleteFunc(tied, func(x string) bool { return slices.Contains(tiedBefore, x) }); known && len(tied) > 0 {
		u.say("These services now stay with their data, and wait if its node is lost. The label %s=false ends that:\n  %s",
			labels.KeepData, strings.Join(tied, "\n  "))
	}

	return nil
}

// tiedVolumes describes the volumes that tie services to their nodes. known is false if the managers cannot say that.
func (u *upgrader) tiedVolumes(ctx context.Context) (tied []string, known bool) {
	var all []skepapi.NodeVolume
	err := rawapi.GetJSON(ctx, u.manager, "/skep/volumes", &all)

	for _, v := range all {
		if v.OnDrain == skepapi.DrainMoves || v.OnDrain == skepapi.DrainStays {
			tied = append(tied, sanitize.Line(fmt.Sprintf("%s: %s on %s", strings.Join(v.Services, ", "), cmp.Or(v.Directory, v.Name), v.Node)))
		}
	}

	return tied, err == nil || errdefs.IsNotImplemented(err) || errdefs.IsNotFound(err)
}

// plan logs in to all nodes and verifies their packages. It changes nothing.
func (u *upgrader) plan(ctx context.Context) error {
	if err := u.openRelease(ctx); err != nil {
		return err
	}
	var failed []error
	for i := range u.nodes {
		m := &member{node: &u.nodes[i], manager: u.nodes[i].Spec.Role == swarm.NodeRoleManager}
		if err := u.planNode(ctx, m); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			failed = append(failed, fmt.Errorf("node %s: %w", nameOf(m.node), err))
		}
		u.members = append(u.members, m)
	}
	for _, h := range u.named {
		if !slices.ContainsFunc(u.members, func(m *member) bool { return m.host == h }) {
			failed = append(failed, fmt.Errorf("%s is not a node of this swarm", h))
		}
	}
	if len(failed) > 0 {
		return errors.Join(failed...)
	}
	u.waves = planWaves(u.members)
	u.atOnce = slices.ContainsFunc(u.members, isOldManager)
	if u.swarm.Spec.EncryptionConfig.AutoLockManagers {
		got, err := u.manager.SwarmGetUnlockKey(ctx)
		u.unlockKey = got.Key
		return err
	}
	return nil
}

func (u *upgrader) planNode(ctx context.Context, m *member) (err error) {
	if m.host, err = u.hostOf(ctx, m.node); err != nil {
		if m.node.Status.State != swarm.NodeStateReady {
			return fmt.Errorf("%w. It is down; if it is gone for good, remove it with `skep node rm`", err)
		}
		return err
	}
	if semver.Compare("v"+m.build.Version, "v"+u.release.Version) > 0 {
		return fmt.Errorf("it runs skep %s, and would get the older %s", m.build.Version, u.release.Version)
	}
	if !u.release.runsOn(&m.facts) {
		m.install, err = u.release.choose(ctx, &m.facts)
	}
	return err
}

func (u *upgrader) printPlan() {
	table := tabwriter.NewWriter(u.Out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "NODE\tROLE\tVERSION\tTO DO")
	for _, m := range slices.Concat(u.waves...) {
		todo := "nothing"
		if m.install != nil {
			todo = "install " + m.install.name
			theirs, _ := time.Parse(time.RFC3339, m.build.Time)
			if ours, err := time.Parse(time.RFC3339, u.release.Time); err == nil && ours.Before(theirs) {
				todo += ", which is an OLDER commit"
			}
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", nameOf(m.node), m.node.Spec.Role, cmp.Or(describe(m.build), "no answer"), todo)
	}
	table.Flush()

	u.say("\n%s", u.release.origin())
	if u.atOnce {
		u.say("All managers are upgraded at once, since a manager runs a skep before %s. Containers keep running.\n"+
			"Until the last node is upgraded, do not change the swarm; failed tasks may not be replaced.", version.Oldest)
		if u.unlockKey != "" {
			u.say("Have the unlock key at hand: an interruption can leave all managers locked.")
		}
	}

	backup := "No backup is made."
	if u.backupHost != nil {
		backup = "A backup is made first."
	}
	u.say("%s If the swarm has gateways, they are replaced last.\n", backup)
}

func (u *upgrader) apply(ctx context.Context) error {
	for _, wave := range u.waves {
		if err := u.upgrade(ctx, wave); err != nil {
			return err
		}
	}
	for _, m := range u.members {
		if err := u.storeSSHAddress(ctx, m.host); err != nil {
			return err
		}
	}
	return nil
}

// upgrade upgrades those nodes of a wave that lack the release, and waits until all are ready. No daemon restarts before
// all hosts have their packages.
func (u *upgrader) upgrade(ctx context.Context, wave []*member) error {
	for _, step := range []func(context.Context, *member) error{u.upload, u.restart, u.awaitReady} {
		if err := each(ctx, wave, func(m *member) error { return step(ctx, m) }); err != nil {
			return err
		}
	}

	return nil
}

func (u *upgrader) upload(ctx context.Context, m *member) error {
	if m.install == nil {
		return nil
	}

	return m.install.upload(ctx, m.host)
}

// restart installs the uploaded package, if there is one, and unlocks the daemon.
func (u *upgrader) restart(ctx context.Context, m *member) error {
	if m.install != nil {
		if err := u.checkOtherManagers(ctx, m); err != nil {
			return err
		}
		if err := u.release.installUploaded(ctx, m.host, m.install); err != nil {
			return err
		}
	}

	return Await(ctx, daemonTime, func(ctx context.Context) error { return u.unlock(ctx, m) })
}

// unlock updates what is known of a daemon, and unlocks it if it is locked.
func (u *upgrader) unlock(ctx context.Context, m *member) error {
	if err := m.askDaemon(ctx); err != nil || m.swarm.LocalNodeState != swarm.LocalNodeStateLocked {
		return err
	}

	_, err := m.api.SwarmUnlock(ctx, client.SwarmUnlockOptions{Key: u.unlockKey})
	return err
}

// awaitReady waits until a daemon is active in the swarm, and its node is ready.
func (u *upgrader) awaitReady(ctx context.Context, m *member) error {
	err := Await(ctx, daemonTime, func(ctx context.Context) error {
		if err := u.unlock(ctx, m); err != nil || m.swarm.LocalNodeState == swarm.LocalNodeStateActive {
			return err
		}
		return fmt.Errorf("its part in the swarm is %s %s", m.swarm.LocalNodeState, sanitize.Strip(m.swarm.Error))
	})
	if err != nil {
		return err
	}

	if err := u.awaitNode(ctx, m.node.ID, m.host); err != nil {
		return err
	}
	if m.install != nil {
		u.say("%s: runs skep %s", nameOf(m.node), describe(m.build))
	}

	return nil
}

// checkOtherManagers returns an error if m is a working manager and another manager is not, since restarting m could
// then cost the quorum. Managers that are upgraded at once give the quorum up anyway.
func (u *upgrader) checkOtherManagers(ctx context.Context, m *member) error {
	if !m.manager || checkReady(m.node) != nil || u.atOnce {
		return nil
	}
	list, err := u.manager.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return err
	}
	for _, n := range list.Items {
		if err := checkReady(&n); err != nil && n.Spec.Role == swarm.NodeRoleManager && n.ID != m.node.ID {
			return fmt.Errorf("it is not restarted while %w", err)
		}
	}
	return nil
}

// replaceGateways calls replace if the swarm has a gateway. It does so in every run, since an earlier run may have
// been interrupted before this step.
func (u *upgrader) replaceGateways(ctx context.Context, replace func(context.Context, client.APIClient) error) error {
	list, err := u.manager.ServiceList(ctx, client.ServiceListOptions{Filters: make(client.Filters).Add("name", cluster.GatewayService)})
	if err != nil || !slices.ContainsFunc(list.Items, func(s swarm.Service) bool { return s.Spec.Name == cluster.GatewayService }) {
		return err
	}
	return replace(ctx, u.manager)
}
