package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/apiserver/doctor"
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
	"github.com/skep-dev/skep/internal/limit/gctune"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image/whoami"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/version"
)

// Command returns `skep daemon`.
func Command() *cobra.Command {
	c := Default()
	cmd := &cobra.Command{
		Use:   "daemon [OPTIONS]",
		Short: "Run containers on this host and take part in a swarm",
		Long: "Serve the Docker Engine API on a socket and run containers. After 'skep swarm init' or\n" +
			"'skep swarm join', the daemon is also a manager or worker of a swarm.\n\n" +
			"It accepts the flags and the configuration file of dockerd, and logs the settings that have\n" +
			"no effect. Each flag has an environment variable, such as SKEP_DAEMON_DATA_ROOT for --data-root.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if ok, _ := cmd.Flags().GetBool("version"); ok {
				build := version.Read()
				_, err := fmt.Fprintf(cmd.OutOrStdout(), "skep version %s, build %s\n", build.Version, build.Commit)
				return err
			}
			if err := load(cmd.Flags(), &c, os.Getenv); err != nil {
				return err
			}
			if ok, _ := cmd.Flags().GetBool("validate"); ok {
				return validate(&c, cmd.OutOrStdout())
			}
			l := &live{args: os.Args[slices.Index(os.Args, cmd.Name())+1:], flags: cmd.Flags(), level: new(slog.LevelVar)}
			return Run(cmd.Context(), c, l, newLog(&c, l.level, cmd.ErrOrStderr()))
		},
	}
	addFlags(cmd.Flags(), &c)
	return cmd
}

// validate checks the configuration as far as possible without changing the host, and prints the
// settings without effect.
func validate(c *Config, out io.Writer) error {
	if err := c.validateHost(); err != nil {
		return err
	}
	for _, n := range c.notices {
		if n.unmet {
			fmt.Fprintf(out, "warning: the setting %s has no effect: %s\n", n.setting, n.note)
		}
	}
	if spec.IsLogPlugin(c.LogDriver) {
		fmt.Fprintf(out, "warning: the log driver %s is not built in: it must be installed as a plugin\n", c.LogDriver)
	}
	_, err := io.WriteString(out, "configuration OK\n")
	return err
}

func newLog(c *Config, levelVar *slog.LevelVar, w io.Writer) *slog.Logger {
	level, _ := c.level() // validated
	levelVar.Set(level)
	opts := &slog.HandlerOptions{Level: levelVar}
	if c.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, opts))
	}
	return slog.New(slog.NewTextHandler(w, opts))
}

// Run runs the daemon until ctx ends, or until a component fails. Containers keep running in both
// cases. After SIGHUP, l reads the settings again.
func Run(ctx context.Context, c Config, l *live, log *slog.Logger) (err error) {
	// A terminal that closes must not end the daemon. The signal is caught and not ignored,
	// because containers would inherit an ignored signal.
	l.hangup = make(chan os.Signal, 1)
	signal.Notify(l.hangup, syscall.SIGHUP)
	defer signal.Stop(l.hangup)

	if !c.Debug {
		gctune.SampleSeldom()
	}
	if err := setProxies(&c); err != nil {
		return err
	}
	exposed, err := makeDirs(&c)
	if err != nil {
		return err
	}
	keepInMemory(c.ExecRoot, log)
	warnOfJobTimeout(c.haltWithin(), log)
	if slices.Contains(c.Hosts, "fd://") && c.ExecRoot == DefaultExecRoot { // systemd started it: it is the host's own daemon
		linkContainers(filepath.Join(c.DataRoot, "containers"), runContainers, dockerContainers, log)
	}
	// A haltFile that exists now was meant for an earlier daemon.
	if err := os.Remove(filepath.Join(c.ExecRoot, haltFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := writePid(c.PidFile); err != nil {
		return err
	}
	defer os.Remove(c.PidFile)
	listeners, err := listen(&c, log)
	if err != nil {
		return err
	}
	defer closeAll(listeners)
	host, err := hostFacts(&c, log)
	if err != nil {
		return err
	}

	parts, err := open(ctx, &c, &host.Host, host.ID, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, parts.close()) }()
	c.logNotices(log, parts.health)
	parts.health.Replace(health.Exposed, exposed)
	host.Underlay = parts.networks.Underlay
	host.Snapshotter = parts.engine.Layers().Snapshotter
	programs := parts.engine.Programs()
	host.Runc, host.Init = programs.RuncVersion, programs.InitVersion
	if err := whoami.Ensure(ctx, parts.images); err != nil {
		log.Warn("cannot load the image skep/whoami", "err", err)
	}

	l.current.Store(&c)
	host.Refresh = l.show
	return serve(ctx, l, host, parts, listeners, log)
}

// serve runs the daemon's parts until ctx ends or one of them fails.
func serve(ctx context.Context, l *live, host httpapi.Host, parts *components, listeners []net.Listener, log *slog.Logger) error {
	c := l.current.Load()
	managers := httpapi.NewManagerListener()
	node := swarmNode(l, host, parts, managers, log)
	hostDoctor := &doctor.Doctor{Host: parts.host, Health: parts.health, MTU: c.MTU,
		Underlay: parts.networks.Underlay, EgressHook: parts.networks.EgressHook, UnlimitedLogs: c.unlimitedLogs()}
	group, ctx := errgroup.WithContext(ctx)
	host.Problems = func(ctx context.Context) []skepapi.ProblemStatus {
		hostDoctor.ReportOverlaps(ctx)
		parts.recheck()
		return node.Problems(ctx)
	}
	// Containers that are being stopped still need their names and networks.
	untilHalted, endNetworks := context.WithCancel(context.WithoutCancel(ctx))
	swarmCtx, endSwarm := context.WithCancel(context.WithoutCancel(ctx))
	group.Go(func() error { return parts.networks.Run(untilHalted) })
	group.Go(func() error { return parts.sealed.Run(untilHalted) })
	group.Go(func() error { return feedWatchdog(untilHalted, parts.ping) })
	group.Go(func() error { return parts.health.Watch(ctx, c.DataRoot) })
	go engine.ReportObstacles(ctx, parts.engine)
	group.Go(func() error { return parts.watchPressure(ctx, c) })
	group.Go(func() error { return parts.usage.Run(ctx) })
	group.Go(func() error { return parts.requests.Run(ctx) })
	group.Go(func() error { return parts.uptime.Run(ctx) })
	group.Go(func() error { return parts.traffic.Sample(ctx, parts.engine.TaskCounters) })
	group.Go(func() error { return l.follow(ctx, parts, &host, log) })
	group.Go(func() error {
		if err := whoami.Sweep(ctx, parts.images); err != nil && ctx.Err() == nil {
			log.Warn("cannot remove an earlier version's image skep/whoami", "err", err)
		}
		return nil
	})
	if socket := listenContainerd(c, log); socket != nil {
		group.Go(func() error { return parts.engine.ServeContainerd(ctx, socket) })
	}
	group.Go(func() error {
		defer endNetworks()
		<-ctx.Done()
		if _, err := systemd.SdNotify(false, systemd.SdNotifyStopping); err != nil {
			log.Warn("cannot notify systemd", "err", err)
		}
		halt(l.current.Load(), parts, node, endSwarm, log)
		return nil
	})
	group.Go(func() error { return node.Run(swarmCtx) })
	group.Go(func() error { return parts.data.Run(ctx, membership.Reporter{Node: node}.Volumes) })
	group.Go(func() error { return parts.layerDB.Run(ctx) })
	group.Go(func() error { return parts.peers.Run(ctx) })
	group.Go(func() error { return parts.disk.Run(ctx) })
	group.Go(func() error { return swarmapi.Events(node, parts.events, parts.founded).Run(ctx) })
	if os.Getenv("GOGC") == "" { // an operator's setting takes precedence
		group.Go(func() error { return gctune.Tune(ctx) })
	}
	api := &httpapi.Server{
		Host: host, Log: log.With("component", "httpapi"),
		Events: parts.events, Engine: parts.engine, Images: parts.images, Volumes: parts.volumes,
		SwarmImages: parts.share, Builds: caches{parts.builds, parts.data.StillCopies()},
		Pooled: parts.networks.Pooled, ServiceLabels: parts.serviceLabels, GatewayPorts: parts.networks.GatewayPorts,
		Managers: managers, ManagedPlugins: parts.plugins, Borrowed: volume.Borrower{Store: parts.volumes},
	}
	swarmapi.Connect(api, node, swarmapi.Host{Networks: parts.networks, Usage: parts.usage, Doctor: hostDoctor, Seals: parts.sealed.Seals})
	parts.permitter.API.Store(api)
	group.Go(func() error { return hostDoctor.Watch(ctx) })
	limited := newClients(c, &host, node, parts, log)
	parts.remote.Store(limited.remote)
	if err := limited.serve(ctx, group, &l.current, api); err != nil {
		log.Error("sockets with limited rights are not served", "err", err)
	}
	group.Go(func() error { return api.Serve(ctx, append(listeners, limited.group)...) })
	group.Go(func() error { return serveMetrics(ctx, c.MetricsAddr, host, parts, node, log) })
	log.Info("daemon is ready", "version", host.Version, "hosts", c.Hosts, "data", c.DataRoot)
	if _, err := systemd.SdNotify(false, systemd.SdNotifyReady); err != nil {
		log.Warn("cannot notify systemd", "err", err)
	}
	return group.Wait()
}

// feedWatchdog notifies systemd's watchdog, if it is enabled, each time after ping has returned. systemd
// restarts a daemon that hangs. Containers keep running.
func feedWatchdog(ctx context.Context, ping func(context.Context)) error {
	timeout, err := systemd.SdWatchdogEnabled(false)
	if err != nil || timeout == 0 {
		return err
	}
	for {
		ping(ctx)
		systemd.SdNotify(false, systemd.SdNotifyWatchdog)
		if poll.Sleep(ctx, timeout/4) != nil {
			return nil
		}
	}
}

// ping returns when the engine has responded, with or without an error.
func (r *components) ping(ctx context.Context) { r.engine.List(ctx, engine.ListOptions{}) }
