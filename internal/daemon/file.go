package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/docker/go-units"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/errs"
)

// maxConfigFile is the maximum size of daemon.json.
const maxConfigFile = 1 << 20

// loadFile applies the settings of the configuration file that are not set by flags or the
// environment. onCommandLine has the flags on the command line. The file may be missing, unless
// --config-file names it.
func loadFile(flags *pflag.FlagSet, onCommandLine map[string]bool, c *Config) error {
	raw, err := faultfs.ReadAtMost(c.ConfigFile, maxConfigFile)
	if errors.Is(err, fs.ErrNotExist) && !flags.Changed("config-file") {
		return nil
	}
	var file map[string]json.RawMessage
	if err == nil {
		file, err = topLevel(raw)
	}
	if err == nil {
		c.notices = append(c.notices, overriddenSettings(onCommandLine, file)...)
		err = c.setFile(flags, file)
	}
	if err == nil {
		err = checkRefused(flags, setting.name)
	}
	if err != nil {
		return errs.Invalidf("unable to configure the Docker daemon with file %s: %v", c.ConfigFile, err)
	}
	return nil
}

// proxies are the settings in the object "proxies" of the file.
var proxies = map[string]bool{"http-proxy": true, "https-proxy": true, "no-proxy": true}

// topLevel returns the settings in the file, including those in the object "proxies".
func topLevel(raw []byte) (map[string]json.RawMessage, error) {
	file := map[string]json.RawMessage{}
	if len(strings.TrimSpace(string(raw))) == 0 {
		return file, nil
	}
	if err := json.Unmarshal(raw, &file); err != nil {
		if syntax := new(json.SyntaxError); errors.As(err, &syntax) { // Offset is after the wrong byte
			return nil, fmt.Errorf("line %d: %w", 1+bytes.Count(raw[:max(syntax.Offset-1, 0)], []byte("\n")), err)
		}
		return nil, err
	}
	if raw, ok := file["proxies"]; ok {
		var inner map[string]json.RawMessage
		if err := json.Unmarshal(raw, &inner); err != nil {
			return nil, fmt.Errorf("proxies: %w", err)
		}
		delete(file, "proxies")
		for name, v := range inner {
			if !proxies[name] {
				return nil, fmt.Errorf("unknown proxy setting %q", name)
			}
			file[name] = v
		}
	}
	var unknown []string
	for key := range file {
		if s, ok := settingOf(key); !ok || !s.inFile() {
			unknown = append(unknown, key)
		}
	}
	if sort.Strings(unknown); len(unknown) > 0 {
		return nil, fmt.Errorf("the following directives don't match any configuration option: %s", strings.Join(unknown, ", "))
	}
	return file, nil
}

// overriddenSettings returns the settings that are in the file and on the command line, which takes
// precedence. dockerd would refuse to start, but an upgrade must not stop a host's daemon. Runtimes
// in both places are merged. The notices omit the values, which may be passwords.
func overriddenSettings(onCommandLine map[string]bool, file map[string]json.RawMessage) (all []notice) {
	for _, key := range slices.Sorted(maps.Keys(file)) {
		if s, _ := settingOf(key); s.flag != "" && onCommandLine[s.flag] && s.flag != "add-runtime" {
			all = append(all, notice{setting: key + " in the configuration file", note: "the command line has --" + s.flag, unmet: true})
		}
	}
	return all
}

// setFile sets the flags for the keys in the file.
func (c *Config) setFile(flags *pflag.FlagSet, file map[string]json.RawMessage) error {
	setByFlag := map[string]bool{}
	flags.Visit(func(f *pflag.Flag) { setByFlag[f.Name] = true })
	valid := c.validateValues() == nil // otherwise a flag or a variable is wrong, which Validate reports
	for _, key := range slices.Sorted(maps.Keys(file)) {
		s, _ := settingOf(key)
		if s.flag == "" { // keys without a flag have no effect, and only get a notice
			if values, err := fileValues("", file[key]); err == nil && len(values) > 0 {
				c.notices = append(c.notices, notice{setting: key, note: s.note})
			}
			continue
		}
		if setByFlag[s.flag] && s.flag != "add-runtime" { // flags take precedence, but runtimes are merged
			continue
		}
		var values []string
		var err error
		if s.flag == "add-runtime" {
			values, err = c.runtimes(file[key])
		} else {
			values, err = fileValues(s.flag, file[key])
		}
		if err == nil {
			err = setAll(flags, s.flag, values)
		}
		if err == nil && valid { // after each key, so that the error names the wrong one
			err = c.validateValues()
		}
		if s.flag == "cdi-spec-dir" && len(values) == 0 && bytes.HasPrefix(file[key], []byte("[")) {
			c.CDIDirs = nil // an empty list turns CDI off
		}
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	return nil
}

// fileValues converts a value in the file to values of the flag. Lists repeat the flag, and objects
// become KEY=VALUE. Empty values are omitted.
func fileValues(flag string, raw json.RawMessage) (out []string, err error) {
	switch flag {
	case "default-address-pool":
		var pools []struct {
			Base string
			Size int
		}
		err = json.Unmarshal(raw, &pools)
		for _, p := range pools {
			out = append(out, fmt.Sprintf("base=%s,size=%d", p.Base, p.Size))
		}
		return out, err
	case "default-ulimit":
		var limits map[string]units.Ulimit
		err = json.Unmarshal(raw, &limits)
		for name, l := range limits {
			out = append(out, fmt.Sprintf("%s=%d:%d", name, l.Soft, l.Hard))
		}
		return out, err
	case "default-network-opt":
		var drivers map[string]map[string]string
		err = json.Unmarshal(raw, &drivers)
		for driver, opts := range drivers {
			for k, v := range opts {
				out = append(out, driver+"="+k+"="+v)
			}
		}
		return out, err
	}
	var v any
	if err := json.Unmarshal(raw, &v); err != nil {
		return nil, err
	}
	return flagValues(v), nil
}

// runcShim is the runtimeType of programs with the same command line as runc.
const runcShim = "io.containerd.runc.v2"

// runtimes returns the runtimes in the file as NAME=PATH. Runtimes with another command line than
// runc are not supported: containers that use them are refused.
func (c *Config) runtimes(raw json.RawMessage) (out []string, err error) {
	var all map[string]struct {
		Path    string
		Args    []string `json:"runtimeArgs"`
		Type    string   `json:"runtimeType"`
		Options map[string]any
	}
	if err := json.Unmarshal(raw, &all); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		r := all[name]
		if r.Type == runcShim && r.Path == "" {
			r.Path, _ = r.Options["BinaryName"].(string)
			delete(r.Options, "BinaryName")
			r.Type = ""
			if r.Path == "" {
				r.Path = "runc"
			}
			if len(r.Options) > 0 {
				c.notices = append(c.notices, notice{setting: "the options of runtime " + name, note: "BinaryName is the only one that works", unmet: true})
			}
		}
		switch {
		case r.Path != "" && r.Type != "":
			return nil, fmt.Errorf("runtime %s: cannot configure both path and runtimeType for the same runtime", name)
		case r.Path == "" && r.Type == "":
			return nil, fmt.Errorf("runtime %s: either a runtimeType or a path must be configured", name)
		case r.Path == "":
			c.notices = append(c.notices, notice{setting: "runtime " + name,
				note: "containers that name it are refused: " + r.Type + " is not called as runc is", unmet: true})
			continue
		}
		if len(r.Args) > 0 {
			if c.RuntimeArgs == nil {
				c.RuntimeArgs = map[string][]string{}
			}
			c.RuntimeArgs[name] = r.Args
		}
		out = append(out, name+"="+r.Path)
	}
	return out, nil
}

// flagValues converts a decoded JSON value to values of a flag, as they would be typed on the command line.
func flagValues(v any) []string {
	switch v := v.(type) {
	case nil:
		return nil
	case []any:
		var out []string
		for _, e := range v {
			out = append(out, flagValues(e)...)
		}
		return out
	case map[string]any:
		var out []string
		for k, e := range v {
			out = append(out, k+"="+strings.Join(flagValues(e), ","))
		}
		slices.Sort(out)
		return out
	case float64:
		return []string{fmt.Sprintf("%v", int64(v))}
	case string:
		if v == "" {
			return nil
		}
		return []string{v}
	default:
		return []string{fmt.Sprint(v)}
	}
}
