package backupcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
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

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/days"
)

// recovery is `skep swarm restore --target`.
type recovery struct {
	docker command.Cli
	target targetFlags
	req    skepapi.RecoveryRequest
	before string // --time
	nodes  int
	yes    bool
}

func (r *recovery) addFlags(f *pflag.FlagSet) {
	r.target.add(f)
	f.StringVar(&r.req.Snapshot, "snapshot", "", "With --target: ID of the restic snapshot with the swarm's state (default: the newest); with an older one, no newer volume is restored")
	f.BoolVar(&r.req.ReadOnly, "drill", false, "With --target: only test the restore; the services cannot reach the internet, and the swarm makes no backups and sends no alerts")
	f.BoolVar(&r.req.StateOnly, "state-only", false, "With --target: restore no volumes or images, and keep the workers, as with a FILE")
	f.BoolVar(&r.req.DryRun, "dry-run", false, "With --target: only list what would be restored")
	f.BoolVarP(&r.yes, "yes", "y", false, "With --target: do not ask for confirmation")
	f.IntVar(&r.nodes, "wait-nodes", 0, "With --target: number of nodes to wait for (default: as many as the swarm had)")
	f.StringVar(&r.req.ListenAddr, "listen-addr", "0.0.0.0:2377", "With --target: listen address (format: \"<ip|interface>[:port]\")")
	f.StringVar(&r.req.AdvertiseAddr, "advertise-addr", "", "With --target: advertised address (format: \"<ip|interface>[:port]\")")
	f.StringVar(&r.req.DataPathAddr, "data-path-addr", "", "With --target: address or interface for data path traffic")
}

// RestoreFromTargets adds --target and --resume to `skep swarm restore`, which otherwise reads a file.
func RestoreFromTargets(docker command.Cli, cmd *cobra.Command) {
	r, f := recovery{docker: docker}, cmd.Flags()
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	r.addFlags(own)
	own.StringVar(&r.before, "time", "", `With --target: use the newest backups up to this time in UTC ("2026-03-01 12:00"), or at least this old ("2d")`)
	f.AddFlagSet(own) // it skips the flags that the command has already
	url := f.String("target", "", "Restore the swarm and its volumes from the backup target at this URL")
	resume := f.Bool("resume", false, "Continue a restore from a target that was interrupted")
	cmd.MarkFlagsMutuallyExclusive("target", "resume", "identity")
	for _, other := range []string{"drill", "resume", "wait-nodes"} {
		cmd.MarkFlagsMutuallyExclusive("state-only", other)
	}
	fromFile := func() bool { return !f.Changed("target") && !*resume }
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if fromFile() {
			return dockercli.ExactArgs(1)(cmd, args)
		} else if len(args) > 0 {
			return errors.New("--target and --resume take no FILE")
		}
		return nil
	}
	dockerlib.Wrap(cmd, func(cmd *cobra.Command, args []string, restoreFile dockerlib.Run) (err error) {
		own.VisitAll(func(flag *pflag.Flag) {
			if shared := f.Lookup(flag.Name); shared != flag {
				err = errors.Join(err, flag.Value.Set(shared.Value.String()))
			} else if flag.Changed && fromFile() {
				err = fmt.Errorf("--%s needs --target", flag.Name)
			}
		})
		switch {
		case err != nil:
			return err
		case fromFile():
			return restoreFile(cmd, args)
		case r.req.StateOnly:
			return r.restoreState(cmd.Context(), *url)
		case *resume:
			return r.run(cmd.Context(), nil)
		}
		return r.run(cmd.Context(), []string{*url})
	})
}

func (r *recovery) run(ctx context.Context, args []string) error {
	if r.nodes < 0 {
		return errors.New("--wait-nodes must be 1 or more")
	}
	var plan skepapi.RecoveryPlan
	info, err := r.docker.Client().Info(ctx, client.InfoOptions{})
	switch inSwarm := info.Info.Swarm.LocalNodeState != swarm.LocalNodeStateInactive; {
	case err != nil:
		return err
	// A host in a swarm continues that swarm's unfinished recovery, except for a dry run with the URL of a target.
	case inSwarm && (!r.req.DryRun || len(args) == 0):
		if err := rawapi.GetJSON(ctx, r.docker.Client(), "/skep/recovery", &plan); err != nil {
			ids, _ := r.restoreIDs(ctx, true)
			dumps, _ := transferwait.UnloadedDumps(ctx, r.docker)
			loads := slices.ContainsFunc(dumps, func(b cluster.Backup) bool { return b.Load.State != "" })
			if (len(ids) > 0 || loads) && !r.req.DryRun { // the recovery has ended, but not all data is back
				return transferwait.AwaitData(ctx, r.docker, ids, "")
			}
			return fmt.Errorf("the restore needs a host that is in no swarm, or a manager of one whose restore is unfinished: %w", err)
		}
		if err := r.checkOptions(plan); err != nil {
			return err
		}
		printPlan(r.docker.Out(), plan)
	case len(args) == 0:
		return errors.New("this host has no unfinished restore, so the command needs the URL of the target")
	default:
		if plan, err = r.createSwarm(ctx, args[0]); err != nil {
			return err
		}
	}
	if r.req.DryRun {
		return nil
	}
	if err := r.awaitNodes(ctx, plan); err != nil {
		return err
	}
	return r.restoreData(ctx, plan)
}

// restoreState restores only the state, for a swarm that has lost its managers.
func (r *recovery) restoreState(ctx context.Context, url string) error {
	if _, err := r.createSwarm(ctx, url); err != nil || r.req.DryRun {
		return err
	}
	fmt.Fprintln(r.docker.Out(), StateRestored)
	return nil
}

// StateRestored is the message after a restore of the state alone.
const StateRestored = "The swarm is restored, and this host is its manager.\n\nTo see which nodes have come back, run 'skep node ls'. " +
	"To add a manager, run\n'skep swarm join-token manager' and follow the instructions."

// checkOptions returns an error if the options ask for another restore than the unfinished one.
func (r *recovery) checkOptions(plan skepapi.RecoveryPlan) error {
	if r.req.ReadOnly && !plan.Drill && len(plan.TakesOver) > 0 || r.before != "" && plan.Until.IsZero() {
		return errors.New("the unfinished restore of this swarm was begun without --drill or --time: go on without them, " +
			"or run 'skep swarm leave --force' and begin again")
	}
	return nil
}

// createSwarm lists what the target has and, unless this is a dry run, makes this host the manager of that swarm.
func (r *recovery) createSwarm(ctx context.Context, url string) (plan skepapi.RecoveryPlan, err error) {
	req := r.req
	req.DryRun = true
	if req.Until, err = days.ParseUntil(r.before, time.Now()); err != nil {
		return plan, err
	}
	if req.TargetAccess, req.Passphrase, err = r.target.read(url); err == nil && req.Passphrase == "" {
		req.Passphrase, err = askPassphrase(r.docker, false)
	}
	if err != nil {
		return plan, err
	}
	if err := rawapi.CallJSON(ctx, r.docker.Client(), "POST", "/skep/recovery", req, &plan); err != nil {
		return plan, err
	}
	if printPlan(r.docker.Out(), plan); r.req.DryRun {
		return plan, nil
	}
	if !r.yes {
		if !r.docker.In().IsTerminal() {
			return plan, errors.New("nothing was changed: there is no terminal to confirm this, so use --yes")
		}
		fmt.Fprint(r.docker.Err(), "Restore this? [y/N] ")
		if answer, _ := bufio.NewReader(r.docker.In()).ReadString('\n'); !slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(answer))) {
			return plan, errors.New("nothing was changed")
		}
	}
	req.DryRun, req.Snapshot, req.Until, req.Confirmed = false, plan.Snapshot, plan.Until, []string{}
	for _, b := range plan.Backups {
		req.Confirmed = append(req.Confirmed, b.Snapshot)
	}
	return plan, rawapi.CallJSON(ctx, r.docker.Client(), "POST", "/skep/recovery", req, nil)
}

func printPlan(out io.Writer, plan skepapi.RecoveryPlan) {
	out = display.PlainWriter{Writer: out}
	var nodes []string
	for _, n := range plan.Nodes {
		if nodes = append(nodes, n.Hostname); n.Manager {
			nodes[len(nodes)-1] += " (manager)"
		}
	}
	if !plan.Made.IsZero() {
		fmt.Fprintf(out, "State:     of %s, snapshot %.8s\n", plan.Made.UTC().Format(cluster.BackupTime), plan.Snapshot)
	}
	fmt.Fprintf(out, "Objects:   %s, %s and %s, with networks, certificates and access\n",
		english.Count(plan.Services, "service"), english.Count(plan.Secrets, "secret"), english.Count(plan.Configs, "config"))
	for _, x := range []struct {
		what string
		list []string
	}{{"Stacks:", plan.Stacks}, {"Nodes:", nodes}, {"Images:", plan.Images}} {
		if len(x.list) > 0 {
			fmt.Fprintf(out, "%-10s %s\n", x.what, strings.Join(x.list, ", "))
		}
	}
	for _, b := range plan.Backups {
		if startTime := b.Started.UTC().Format(cluster.BackupTime); b.Load != nil {
			fmt.Fprintf(out, "Dump:      of %s, %s, from the backup of %s\n", subject(b), display.Size(b.Size), startTime)
		} else if b.Kind == cluster.BackupDump {
			fmt.Fprintf(out, "Dump:      %s starts empty; load its dump of %s with 'skep backup dump %.12s'\n", subject(b), startTime, b.ID)
		} else {
			fmt.Fprintf(out, "Volumes:   %s of %s, %s, from the backup of %s\n",
				transferwait.VolumeNames(b.Volumes), subject(b), display.Size(b.Size), startTime)
		}
	}
	if plan.StateOnly {
		fmt.Fprintln(out, "Volumes:   none are restored. The workers keep theirs; for those of lost nodes, run 'skep backup restore' afterwards.")
	}
	if len(plan.Lost) > 0 {
		fmt.Fprintf(out, "No backup: %s\n", strings.Join(plan.Lost, ", "))
	}
	for _, dir := range plan.Directories {
		fmt.Fprintf(out, "No backup: directory %s\n", dir)
	}
	for _, warning := range plan.Warnings {
		fmt.Fprintf(out, "Warning:   %s\n", warning)
	}
	if plan.Drill {
		fmt.Fprintln(out, "Drill:     the services reach nothing outside the swarm, and there are no backups, schedules, alerts or certificate orders.")
	} else if len(plan.TakesOver) > 0 {
		fmt.Fprintf(out, "Take-over: %s. If the former swarm still runs, its backups stop. To only test the restore, use --drill.\n",
			strings.Join(plan.TakesOver, ", "))
	}
}

// awaitNodes says how the other hosts join, and waits for them.
func (r *recovery) awaitNodes(ctx context.Context, plan skepapi.RecoveryPlan) error {
	api, want, lastCount := r.docker.Client(), r.nodes, -1
	if want == 0 {
		want = len(plan.Nodes)
	}
	err := transferwait.Poll(ctx, func() (bool, error) {
		nodes, err := api.NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return false, err
		}
		ready := slices.DeleteFunc(slices.Clone(nodes.Items), func(n swarm.Node) bool { return n.Status.State != swarm.NodeStateReady })
		// Return if enough nodes are ready, or if there is no new number to print.
		if len(ready) >= want || len(ready) == lastCount || len(ready) == 0 {
			return len(ready) >= want, nil
		}
		if lastCount < 0 { // the first time, say how to join
			s, err := api.SwarmInspect(ctx, client.SwarmInspectOptions{})
			leader := slices.IndexFunc(nodes.Items, func(n swarm.Node) bool { return n.ManagerStatus != nil && n.ManagerStatus.Leader })
			if err != nil || leader < 0 {
				return false, err
			}
			fmt.Fprintf(r.docker.Out(), "\nJoin the other hosts now, under their former host names:\n  manager: skep swarm join --token %s %s\n"+
				"  worker:  skep swarm join --token %s %[2]s\nWith fewer hosts, press Ctrl-C and run 'skep swarm restore --resume --wait-nodes NUMBER'.\n\n",
				s.Swarm.JoinTokens.Manager, nodes.Items[leader].ManagerStatus.Addr, s.Swarm.JoinTokens.Worker)
		}
		lastCount = len(ready)
		fmt.Fprintf(r.docker.Err(), "%d of %d nodes are there\n", lastCount, want)
		return false, nil
	})
	if ctx.Err() != nil {
		return errors.New("the swarm waits, and runs nothing: 'skep swarm restore --resume' goes on with it")
	}
	return err
}

// restoreData lets the swarm restore images and volumes, and waits for that.
func (r *recovery) restoreData(ctx context.Context, confirmed skepapi.RecoveryPlan) error {
	if err := rawapi.CallJSON(ctx, r.docker.Client(), "POST", "/skep/recovery/start", nil, nil); err != nil {
		return err
	}
	fmt.Fprintln(r.docker.Err(), "restoring labels and images")
	err := transferwait.Poll(ctx, func() (bool, error) {
		var plan skepapi.RecoveryPlan
		err := rawapi.GetJSON(ctx, r.docker.Client(), "/skep/recovery", &plan)
		if err == nil && plan.Err != "" {
			err = errors.New(sanitize.Text(plan.Err) + ". Then run 'skep swarm restore --resume'")
		} else if errdefs.IsNotFound(err) { // the recovery has ended
			return true, nil
		}
		return false, err
	})
	var ids []string
	if err == nil {
		ids, err = r.restoreIDs(ctx, false)
	}
	if err != nil {
		return err
	}
	defer printNextSteps(r.docker.Out(), confirmed) // also if a volume cannot be restored
	if err := transferwait.AwaitData(ctx, r.docker, ids, ""); err != nil {
		return err
	}
	fmt.Fprintln(r.docker.Out(), "The swarm is restored. 'skep service ls' shows its services as they start.")
	if s, err := r.docker.Client().SwarmInspect(ctx, client.SwarmInspectOptions{}); err == nil && s.Swarm.Spec.EncryptionConfig.AutoLockManagers {
		fmt.Fprintln(r.docker.Out(), "Its managers are locked after a restart: note the key that 'skep swarm unlock-key' prints.")
	}
	return nil
}

// printNextSteps says what a restore has left for the user to do.
func printNextSteps(out io.Writer, plan skepapi.RecoveryPlan) {
	out = display.PlainWriter{Writer: out}
	if plan.Drill {
		fmt.Fprintf(out, "This swarm is a drill. To make it the real one, run '%s'.\n", advice.TakeOverCommand(plan.Target))
	}
	for _, dir := range plan.Directories {
		fmt.Fprintf(out, "A task waits for the directory %s.\n", dir)
	}
}

// restoreIDs returns the ids of the transfers that restore volumes. With onlyUnfinished it skips those that have ended.
func (r *recovery) restoreIDs(ctx context.Context, onlyUnfinished bool) (ids []string, err error) {
	var all []skepapi.TransferStatus
	err = rawapi.GetJSON(ctx, r.docker.Client(), "/skep/transfers", &all)
	for _, t := range all {
		if t.Source == cluster.FromBackup && (!onlyUnfinished || t.Phase != cluster.TransferDone && t.Phase != cluster.TransferFailed) {
			ids = append(ids, t.ID)
		}
	}
	return ids, err
}
