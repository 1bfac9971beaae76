package daemon

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/moby/moby/api/types/events"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/apiserver/httpapi"
)

// live has the settings of a running daemon. SIGHUP reads them again and applies those that are
// marked with reloads.
type live struct {
	args    []string       // the daemon's command line
	flags   *pflag.FlagSet // at the start of the daemon
	level   *slog.LevelVar // the log level
	hangup  chan os.Signal
	current atomic.Pointer[Config]
}

// read reads the settings again.
func (l *live) read() (Config, *pflag.FlagSet, error) {
	c := Default()
	flags := pflag.NewFlagSet("daemon", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	addFlags(flags, &c)
	err := flags.Parse(l.args)
	if err == nil {
		err = load(flags, &c, os.Getenv)
	}
	return c, flags, err
}

// next returns the settings after a reload, and the names of changed settings that need a restart.
func (l *live) next() (c Config, needRestart []string, err error) {
	latest, flags, err := l.read()
	if err != nil {
		return c, nil, err
	}
	c = *l.current.Load()
	c.Debug, c.LogLevel, c.Labels, c.ShutdownTimeout = latest.Debug, latest.LogLevel, latest.Labels, latest.ShutdownTimeout
	c.AuthZ = latest.AuthZ
	c.Insecure, c.Mirrors, c.notices = latest.Insecure, latest.Mirrors, latest.notices
	c.Runtimes, c.RuntimeArgs = latest.Runtimes, latest.RuntimeArgs
	for _, s := range settings {
		if s.support == works && s.flag != "" && !s.reloads && !sameValue(flags.Lookup(s.flag).Value, l.flags.Lookup(s.flag).Value) {
			needRestart = append(needRestart, s.name())
		}
	}
	return c, needRestart, c.validateRuntimes() // the default runtime may have been removed
}

// sameValue compares the values of a flag. The order of several values does not matter.
func sameValue(a, b pflag.Value) bool {
	parts := func(v pflag.Value) []string {
		return slices.Sorted(strings.SplitSeq(strings.Trim(v.String(), "[]"), ","))
	}
	return slices.Equal(parts(a), parts(b))
}

// reload applies the current settings to the components. If it returns an error, nothing has
// changed.
func (l *live) reload(r *components, host *httpapi.Host, log *slog.Logger) error {
	c, needRestart, err := l.next()
	if err != nil {
		return err
	}
	programs, err := c.programs()
	if err != nil {
		return err
	}
	level, err := c.level()
	if err != nil {
		return err
	}
	l.level.Set(level)
	r.images.SetRegistries(c.Insecure, c.Mirrors)
	r.engine.SetRuntimes(programs)
	l.current.Store(&c)
	c.logNotices(log, r.health)
	log.Info("settings were read again", "file", c.ConfigFile)
	if len(needRestart) > 0 {
		log.Warn("changed settings take effect when the daemon is started again; containers keep running meanwhile", "settings", needRestart)
	}
	r.events.Publish(events.DaemonEventType, events.ActionReload, events.Actor{ID: host.ID, Attributes: c.attributes(host.Hostname)})
	return nil
}

// attributes returns the attributes of the reload event, which are Docker's.
func (c *Config) attributes(hostname string) map[string]string {
	list := func(all []string) string {
		b, _ := json.Marshal(append([]string{}, all...)) // strings always have a JSON form
		return string(b)
	}
	return map[string]string{
		"name": hostname, "debug": strconv.FormatBool(c.Debug), "labels": list(c.Labels), "shutdown-timeout": strconv.Itoa(c.ShutdownTimeout),
		"insecure-registries": list(c.Insecure), "registry-mirrors": list(c.Mirrors),
	}
}

// follow reloads the settings after each SIGHUP until ctx ends.
func (l *live) follow(ctx context.Context, r *components, host *httpapi.Host, log *slog.Logger) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.hangup:
		}
		if err := l.reload(r, host, log); err != nil {
			log.Error("the settings stay as they were", "err", err)
		}
	}
}

// show copies the reloadable settings to the host's description in the API.
func (l *live) show(h *httpapi.Host) {
	c := l.current.Load()
	h.Labels, h.Debug, h.Insecure, h.Mirrors = c.Labels, c.Debug, c.Insecure, c.Mirrors
	h.Runtimes, h.RuntimeArgs = c.Runtimes, c.RuntimeArgs
}
