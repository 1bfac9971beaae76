package spec

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/hostinfo"
)

func TestLogAttrs(t *testing.T) {
	rec := record.Record{
		ID: strings.Repeat("0123456789abcdef", 4), Name: "box", ImageName: "busybox:1", ImageID: "sha256:fedcba9876543210",
		Path: "sh", Args: []string{"-c", "x"},
		Config: &container.Config{
			Labels: map[string]string{"tier": "front", "team.a": "1", "team.b": "2", "both": "label"},
			Env:    []string{"PATH=/bin", "both=env", "WEB_PORT=80", "WEB_URL=a=b", "bare"},
		},
	}
	for _, c := range []struct {
		opts map[string]string
		want string
	}{
		{nil, ""},
		{map[string]string{"labels": "none,,", "env": "bare"}, ""},
		{map[string]string{"labels": "tier,none,both"}, `{"both":"label","tier":"front"}`},
		{map[string]string{"labels": "both", "env": "both,WEB_URL"}, `{"WEB_URL":"a=b","both":"env"}`},
		{map[string]string{"labels-regex": "^team[.]"}, `{"team.a":"1","team.b":"2"}`},
		{map[string]string{"env-regex": "^WEB", "labels": "tier"}, `{"WEB_PORT":"80","WEB_URL":"a=b","tier":"front"}`},
		{map[string]string{"tag": "{{.Name}}/{{.ID}}"}, `{"tag":"box/0123456789ab"}`},
		{map[string]string{"tag": `{{upper .ImageName}} {{.ImageID}} {{.ImageFullID}} {{.Command}} {{.DaemonName}}`},
			`{"tag":"BUSYBOX:1 sha256:fedcb sha256:fedcba9876543210 sh -c x docker"}`},
		{map[string]string{"tag": `{{with .Name}}{{if eq . "box"}}<{{.}}>{{end}}{{end}}`, "labels": "tag"}, `{"tag":"\u003cbox\u003e"}`},
		{map[string]string{"tag": `{{index .ContainerLabels "tier"}} {{.FullID}}`}, `{"tag":"front ` + rec.ID + `"}`},
		{map[string]string{"tag": " "}, `{"tag":" "}`},
	} {
		rec.HostConfig = &container.HostConfig{LogConfig: container.LogConfig{Type: hostinfo.LogJSONFile, Config: c.opts}}
		if err := ValidateLog(hostinfo.LogJSONFile, c.opts); err != nil {
			t.Errorf("%v: %v", c.opts, err)
		}
		if got, err := LogAttrs(rec); err != nil || got != c.want {
			t.Errorf("%v: %s, %v\nwant %s", c.opts, got, err, c.want)
		}
	}
}

func TestLogOptsRefused(t *testing.T) {
	for _, c := range []struct{ driver, k, v, want string }{
		{hostinfo.LogJSONFile, "labels-regex", "(", "error parsing regexp: missing closing ): `(`"},
		{hostinfo.LogJSONFile, "env-regex", "[", "error parsing regexp: missing closing ]: `[`"},
		{hostinfo.LogJSONFile, "tag", "{{", "template: log-tag:1: unclosed action"},
		{hostinfo.LogJSONFile, "tag", "{{range 1000000000}}x{{end}}", "a template may range over a field only, and not within another range"},
		{hostinfo.LogJSONFile, "tag", `{{if true}}{{template "log-tag"}}{{end}}`, "a template may not call another"},
		{hostinfo.LogJSONFile, "tag", `{{define "x"}}{{template "x"}}{{end}}`, "a template may not define others"},
		{hostinfo.LogJSONFile, "tag", "{{else}}", "template: log-tag:1: unexpected {{else}}"},
		{hostinfo.LogJSONFile, "max-file", "0", "max-file cannot be less than 1"},
		{hostinfo.LogJSONFile, "nosuch", "1", "unknown log opt 'nosuch' for json-file log driver"},
		{hostinfo.LogJSONFile, "compress", "true", "compress cannot be true when max-file is less than 2 or max-size is not set"},
		{hostinfo.LogJSONFile, "max-size", "0", "max-size must be a positive number"},
		{hostinfo.LogLocal, "max-file", "1", "compression cannot be enabled when max file count is 1"},
		{hostinfo.LogLocal, "mode", "sometimes", "logger: logging mode not supported: sometimes"},
		{hostinfo.LogSyslog, "max-buffer-size", "1m", "logger: max-buffer-size option is only supported with 'mode=non-blocking'"},
		{hostinfo.LogSyslog, "cache-disabled", "maybe", "invalid value for option cache-disabled: maybe"},
		{hostinfo.LogSyslog, "cache-max-file", "0", "max-file cannot be less than 1"},
		{hostinfo.LogSyslog, "max-size", "1m", "unknown log opt 'max-size' for syslog log driver"},
		{hostinfo.LogSyslog, "tag", "{{", "template: log-tag:1: unclosed action"},
		{hostinfo.LogSyslog, "syslog-address", "http://x", "unsupported scheme: 'http'"},
		{hostinfo.LogSyslog, "syslog-address", "unix:///no/such", "stat /no/such: no such file or directory"},
		{hostinfo.LogSyslog, "syslog-facility", "24", "invalid syslog facility"},
		{hostinfo.LogSyslog, "syslog-format", "json", "Invalid syslog format"},
		{hostinfo.LogJournald, "syslog-format", "x", "unknown log opt 'syslog-format' for journald log driver"},
		{hostinfo.LogGELF, "tag", "x", "gelf-address is a required parameter"},
		{hostinfo.LogGELF, "gelf-address", "http://x:1", "gelf: endpoint needs to be TCP or UDP"},
		{hostinfo.LogGELF, "gelf-address", "udp://x", "gelf: please provide gelf-address as proto://host:port"},
		{hostinfo.LogGELF, "nosuch", "x", `unknown log opt "nosuch" for gelf log driver`},
		{hostinfo.LogFluentd, "fluentd-address", "udp://x", "invalid fluentd-address (udp://x): unsupported scheme: 'udp'"},
		{hostinfo.LogFluentd, "fluentd-address", "x:1/y", "invalid fluentd-address (x:1/y): should not contain a path element"},
		{hostinfo.LogFluentd, "fluentd-max-retries", "4294967295", "invalid fluentd-max-retries: value out of range"},
		{hostinfo.LogFluentd, "fluentd-write-timeout", "-1s", "invalid value for fluentd-write-timeout: value must be a duration that is non-negative"},
		{hostinfo.LogFluentd, "fluentd-async-reconnect-interval", "1m",
			`invalid value for fluentd-async-reconnect-interval: value ("1m0s") must be between 100ms and 10s`},
		{"splunk", "splunk-token", "x", "logger: the log driver 'splunk' is not built yet: use one that Splunk reads too, as syslog"},
		{"nosuch", "a", "b", "logger: no log driver named 'nosuch' is registered"},
		{hostinfo.LogLocal, "nosuch", "a", "unknown log opt 'nosuch' for log driver local"},
	} {
		if err := ValidateLog(c.driver, map[string]string{c.k: c.v}); err == nil || err.Error() != c.want {
			t.Errorf("%s %s=%s: %v\nwant %s", c.driver, c.k, c.v, err, c.want)
		}
	}
}

// TestLogDefaults checks that the daemon's log options apply to its default driver, unless the container
// overrides them. The docker command sends an empty map if no option was given.
func TestLogDefaults(t *testing.T) {
	d := Daemon{LogDriver: hostinfo.LogJSONFile, LogOpts: map[string]string{"labels": "tier", "max-size": "1m", "cache-max-file": "2"}}
	for _, c := range []struct {
		in, want container.LogConfig
	}{
		{container.LogConfig{}, container.LogConfig{Type: hostinfo.LogJSONFile, Config: map[string]string{"labels": "tier", "max-size": "1m", "cache-max-file": "2"}}},
		{container.LogConfig{Config: map[string]string{}}, container.LogConfig{Type: hostinfo.LogJSONFile, Config: map[string]string{"labels": "tier", "max-size": "1m", "cache-max-file": "2"}}},
		{container.LogConfig{Type: hostinfo.LogJSONFile, Config: map[string]string{"max-size": "2m"}},
			container.LogConfig{Type: hostinfo.LogJSONFile, Config: map[string]string{"labels": "tier", "max-size": "2m", "cache-max-file": "2"}}},
		{container.LogConfig{Type: hostinfo.LogLocal}, container.LogConfig{Type: hostinfo.LogLocal, Config: map[string]string{"cache-max-file": "2"}}},
	} {
		got := c.in
		if err := d.logConfig(&got); err != nil {
			t.Errorf("%+v: %v", c.in, err)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%+v: %s", c.in, diff)
		}
	}
	if len(d.LogOpts) != 3 {
		t.Errorf("the daemon's own options: %v", d.LogOpts)
	}
}

// TestKeepsLog checks that `docker logs` works with every driver, unless that is disabled.
func TestKeepsLog(t *testing.T) {
	for _, c := range []struct {
		driver string
		opts   map[string]string
		want   LogFiles
	}{
		{hostinfo.LogJSONFile, nil, LogFiles{MaxFiles: 1}},
		{hostinfo.LogJSONFile, map[string]string{"max-size": "10k", "max-file": "3", "compress": "true"}, LogFiles{10_000, 3, true}},
		{hostinfo.LogLocal, nil, LogFiles{20 << 20, 5, true}},
		{hostinfo.LogLocal, map[string]string{"max-file": "1", "compress": "false"}, LogFiles{20 << 20, 1, false}},
		{hostinfo.LogSyslog, nil, LogFiles{20 << 20, 5, true}},
		{hostinfo.LogGELF, map[string]string{"cache-max-size": "1m", "cache-max-file": "2", "cache-compress": "false"}, LogFiles{1e6, 2, false}},
	} {
		if got, ok := KeepsLog(container.LogConfig{Type: c.driver, Config: c.opts}); !ok || got != c.want {
			t.Errorf("%s %v: %+v %v", c.driver, c.opts, got, ok)
		}
	}
	for driver, opts := range map[string]map[string]string{LogNone: nil, hostinfo.LogFluentd: {"cache-disabled": "true"}} {
		if _, ok := KeepsLog(container.LogConfig{Type: driver, Config: opts}); ok {
			t.Errorf("%s %v keeps a log", driver, opts)
		}
	}
}
