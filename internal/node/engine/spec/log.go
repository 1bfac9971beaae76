package spec

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/runtime/collect"
	"github.com/skep-dev/skep/internal/specs/template"
)

// LogNone is the log driver that discards the output.
const LogNone = "none"

// logConfig fills in the daemon's default log driver and, if the container uses that driver, the daemon's log options.
// It then validates the result.
func (d Daemon) logConfig(lc *container.LogConfig) error {
	if lc.Type == "" {
		lc.Type = d.LogDriver
	}
	own := lc.Config
	lc.Config = map[string]string{}
	for k, v := range d.LogOpts {
		// The daemon's cache-* options apply to every driver.
		if pluginclient.SameName(lc.Type, d.LogDriver) || strings.HasPrefix(k, "cache-") {
			lc.Config[k] = v
		}
	}
	maps.Copy(lc.Config, own)
	if IsLogPlugin(lc.Type) && d.Host.Plugins.Installed(lc.Type, pluginclient.Log) {
		return validatePluginLog(lc.Config)
	}
	return ValidateLog(lc.Type, lc.Config)
}

// unsupportedDrivers has Docker's log drivers that skep does not support, with the reason.
var unsupportedDrivers = map[string]string{
	"awslogs": "it needs the AWS SDK",
	"etwlogs": "it is Windows'",
	"gcplogs": "it needs Google Cloud's libraries",
	"splunk":  "use one that Splunk reads too, as syslog",
}

// ValidateLog validates the options of a log driver.
func ValidateLog(driver string, opts map[string]string) error {
	if driver == LogNone {
		return nil
	}
	if reason, ok := unsupportedDrivers[driver]; ok {
		return errs.Invalidf("logger: the log driver '%s' is not built yet: %s", driver, reason)
	}
	if !hostinfo.Has(hostinfo.Log, driver) {
		return errs.Invalidf("logger: no log driver named '%s' is registered", driver)
	}
	driverOpts := map[string]string{}
	for _, k := range slices.Sorted(maps.Keys(opts)) {
		common, err := validateLogOpt(opts, k)
		if err != nil {
			return errs.Invalidf("%s", err)
		}
		if !common {
			driverOpts[k] = opts[k]
		}
	}
	validate := collect.Validate
	if driver == hostinfo.LogJSONFile || driver == hostinfo.LogLocal {
		validate = validateFiles
	}
	if err := validate(driver, driverOpts); err != nil {
		return errs.Invalidf("%s", err)
	}
	return nil
}

// validateLogOpt validates the value of an option that has the same meaning for all drivers. common is set if all
// drivers support the option.
func validateLogOpt(opts map[string]string, k string) (common bool, err error) {
	v := opts[k]
	switch k {
	case "mode":
		if m := container.LogMode(v); m != container.LogModeUnset && m != container.LogModeBlocking && m != container.LogModeNonBlock {
			return true, fmt.Errorf("logger: logging mode not supported: %s", v)
		}
	case "max-buffer-size":
		if container.LogMode(opts["mode"]) != container.LogModeNonBlock {
			return true, fmt.Errorf("logger: max-buffer-size option is only supported with 'mode=%s'", container.LogModeNonBlock)
		}
		if _, err := units.RAMInBytes(v); err != nil {
			return true, fmt.Errorf("error parsing option max-buffer-size: %w", err)
		}
	case "cache-disabled":
		if _, err := strconv.ParseBool(v); err != nil && v != "" {
			return true, fmt.Errorf("invalid value for option %s: %s", k, v)
		}
	case "cache-max-size", "cache-max-file", "cache-compress":
		_, err := logFiles(hostinfo.LogLocal, cacheOptions(opts))
		return true, err
	case "labels-regex", "env-regex":
		_, err := regexp.Compile(v)
		return false, err
	case "tag":
		_, err := template.ForTag(v)
		return false, err
	default:
		return false, nil
	}
	return true, nil
}

// validateFiles validates the options of the drivers json-file and local.
func validateFiles(driver string, opts map[string]string) error {
	for _, k := range slices.Sorted(maps.Keys(opts)) {
		switch k {
		case "max-size", "max-file", "compress", "labels", "labels-regex", "env", "env-regex", "tag":
		default:
			if driver == hostinfo.LogLocal {
				return fmt.Errorf("unknown log opt '%s' for log driver %s", k, driver)
			}
			return fmt.Errorf("unknown log opt '%s' for %s log driver", k, driver)
		}
	}
	_, err := logFiles(driver, opts)
	return err
}

// LogFiles has the limits of a log on disk.
type LogFiles struct {
	MaxSize  int64 // the size in bytes after which a file is rotated; if zero, never
	MaxFiles int
	Compress bool // rotated files
}

// KeepsLog reports whether a container's output is kept in files on this host. Drivers that send it
// elsewhere also keep files, which `docker logs` reads, unless that is disabled.
func KeepsLog(lc container.LogConfig) (LogFiles, bool) {
	if lc.Type == LogNone {
		return LogFiles{}, false
	}
	driver, opts := lc.Type, lc.Config
	if driver != hostinfo.LogJSONFile && driver != hostinfo.LogLocal {
		if off, err := strconv.ParseBool(opts["cache-disabled"]); err == nil && off {
			return LogFiles{}, false
		}
		driver, opts = hostinfo.LogLocal, cacheOptions(opts)
	}
	f, err := logFiles(driver, opts)
	if err != nil { // an earlier version did not validate them
		f, _ = logFiles(driver, nil)
	}
	return f, true
}

// The limits of Defaults.RotateLogs.
const (
	defaultLogSize  = 10_000_000
	defaultLogFiles = 3
)

// LogFiles is KeepsLog with Defaults.RotateLogs. That default is not in the container's options, because clients expect
// to find there what they have asked for.
func (d Daemon) LogFiles(lc container.LogConfig) (LogFiles, bool) {
	f, keeps := KeepsLog(lc)
	if d.Defaults.RotateLogs && lc.Type == hostinfo.LogJSONFile && f.MaxSize == 0 {
		f.MaxSize = defaultLogSize
		if lc.Config["max-file"] == "" {
			f.MaxFiles = defaultLogFiles
		}
	}
	return f, keeps
}

// cacheOptions returns the cache-* options without their prefix. They configure the local files that a driver keeps
// besides sending lines elsewhere.
func cacheOptions(opts map[string]string) map[string]string {
	out := map[string]string{}
	for _, k := range []string{"max-size", "max-file", "compress"} {
		if v, ok := opts["cache-"+k]; ok {
			out[k] = v
		}
	}
	return out
}

// logFiles parses the size and rotation options of the driver json-file or local, with that driver's defaults.
func logFiles(driver string, opts map[string]string) (f LogFiles, err error) {
	local := driver == hostinfo.LogLocal
	if f.MaxFiles = 1; local {
		f = LogFiles{MaxSize: 20 << 20, MaxFiles: 5, Compress: true}
	}
	if v, ok := opts["max-size"]; ok {
		if f.MaxSize, err = units.FromHumanSize(v); err != nil {
			return f, err
		}
		if f.MaxSize <= 0 && !local {
			return f, errors.New("max-size must be a positive number")
		}
	}
	if v, ok := opts["max-file"]; ok {
		if f.MaxFiles, err = strconv.Atoi(v); err != nil {
			return f, err
		}
		if f.MaxFiles < 1 {
			return f, errors.New("max-file cannot be less than 1")
		}
	}
	if v, ok := opts["compress"]; ok {
		if f.Compress, err = strconv.ParseBool(v); err != nil {
			return f, err
		}
	}
	switch {
	case !f.Compress:
	case local && f.MaxFiles == 1:
		return f, errors.New("compression cannot be enabled when max file count is 1")
	case f.MaxFiles == 1 || f.MaxSize == 0 && !local:
		return f, errors.New("compress cannot be true when max-file is less than 2 or max-size is not set")
	}
	return f, nil
}

// LogTarget returns where the logger program sends a container's lines, or "" if nowhere. plugin is the result of
// LogPlugin.
func LogTarget(rec record.Record, plugin *collect.Plugin) (string, error) {
	lc := rec.HostConfig.LogConfig
	if lc.Type == LogNone || lc.Type == hostinfo.LogJSONFile || lc.Type == hostinfo.LogLocal {
		return "", nil
	}
	if plugin != nil { // it renders the tag and selects the attributes itself
		data, err := json.Marshal(collect.Target{Driver: lc.Type, Options: lc.Config, Name: rec.Name, Plugin: plugin, StallFile: LogStallFile(rec)})
		return string(data), err
	}
	attrs, err := logAttrs(rec)
	if err != nil {
		return "", err
	}
	text := lc.Config["tag"]
	if text == "" {
		text = "{{.ID}}"
	}
	tag, err := renderTag(text, rec)
	if err != nil {
		return "", err
	}
	var hostPorts []string
	if rec.RemoteLog {
		hostPorts = confine.CollectorPorts()
	}
	data, err := json.Marshal(collect.Target{
		Driver: lc.Type, Options: lc.Config, Tag: tag, Attrs: attrs, ID: rec.ID, Name: rec.Name, Image: rec.ImageName, ImageID: rec.ImageID,
		Command: command(rec), Created: rec.Created, HostPorts: hostPorts, StallFile: LogStallFile(rec),
	})
	return string(data), err
}

// LogStallFile returns the file whose modification time is renewed while a container waits for its log collector; see
// collect.Target.StallFile.
func LogStallFile(rec record.Record) string { return filepath.Join(rec.RunDir, "log-stalled") }

func command(rec record.Record) string {
	return strings.Join(append([]string{rec.Path}, rec.Args...), " ")
}

// LogAttrs returns what is added to each line of a container's log, as a JSON object: the tag, and the
// labels and variables that the log options name. A variable replaces a label of the same name. Without
// any, it is "".
func LogAttrs(rec record.Record) (string, error) {
	attrs, err := logAttrs(rec)
	if err != nil {
		return "", err
	}
	if text := rec.HostConfig.LogConfig.Config["tag"]; text != "" {
		tag, err := renderTag(text, rec)
		if err != nil {
			return "", err
		}
		if tag != "" {
			attrs["tag"] = tag
		}
	}
	if len(attrs) == 0 {
		return "", nil
	}
	data, err := json.Marshal(attrs)
	return string(data), err
}

// logAttrs returns the labels and variables that the log options name.
func logAttrs(rec record.Record) (map[string]string, error) {
	env := map[string]string{}
	for _, e := range rec.Config.Env {
		if k, v, ok := strings.Cut(e, "="); ok {
			env[k] = v
		}
	}
	attrs, opts := map[string]string{}, rec.HostConfig.LogConfig.Config
	err := pick(attrs, rec.Config.Labels, opts["labels"], opts["labels-regex"])
	return attrs, errors.Join(err, pick(attrs, env, opts["env"], opts["env-regex"]))
}

// pick copies the values with the given names, separated by commas, and those whose names match regex.
func pick(attrs, values map[string]string, names, regex string) error {
	for name := range strings.SplitSeq(names, ",") {
		if v, ok := values[name]; ok {
			attrs[name] = v
		}
	}
	if regex == "" {
		return nil
	}
	re, err := regexp.Compile(regex)
	if err != nil {
		return errs.Invalidf("%s", err)
	}
	for k, v := range values {
		if re.MatchString(k) {
			attrs[k] = v
		}
	}
	return nil
}

// tagFields has the fields that the template of a tag can use.
type tagFields struct {
	ID, FullID, Name             string
	ImageID, ImageFullID         string
	ImageName                    string
	Command, DaemonName          string
	ContainerID, ContainerName   string
	ContainerImageID             string
	ContainerImageName, Hostname string
	ContainerLabels              map[string]string
}

// renderTag executes the template of a tag.
func renderTag(text string, rec record.Record) (string, error) {
	t, err := template.ForTag(text)
	if err != nil {
		return "", errs.Invalidf("%s", err)
	}
	host, _ := os.Hostname() // "" if it has none
	tag, err := t.Expand(tagFields{
		ID: rec.ID[:min(12, len(rec.ID))], FullID: rec.ID, ContainerID: rec.ID,
		Name: rec.Name, ContainerName: "/" + rec.Name,
		ImageID: rec.ImageID[:min(12, len(rec.ImageID))], ImageFullID: rec.ImageID, ContainerImageID: rec.ImageID,
		ImageName: rec.ImageName, ContainerImageName: rec.ImageName,
		Command: command(rec), DaemonName: "docker", Hostname: host,
		ContainerLabels: rec.Config.Labels,
	})
	if err != nil {
		return "", errs.Invalidf("%s", err)
	}
	return tag, nil
}
