package daemon

import (
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// settingValues has a value for each supported setting, as a flag and in the file. Each must change the
// configuration.
var settingValues = map[string]struct{ flag, file string }{
	"add-runtime":                  {"x=/bin/x", `{"x": {"path": "/bin/x"}}`},
	"bip":                          {"10.9.0.1/16", `"10.9.0.1/16"`},
	"default-gateway":              {"172.17.0.9", `"172.17.0.9"`},
	"default-gateway-v6":           {"fd00:9::9", `"fd00:9::9"`},
	"allow-direct-routing":         {"true", `true`},
	"bridge-accept-fwmark":         {"0x10/0xf0", `"0x10/0xf0"`},
	"bip6":                         {"fd00:9::1/64", `"fd00:9::1/64"`},
	"bridge":                       {"none", `"none"`},
	"authorization-plugin":         {"x", `["x"]`},
	"cdi-spec-dir":                 {"/x", `["/x"]`},
	"node-generic-resource":        {"gpu=2", `["gpu=2"]`},
	"cgroup-parent":                {"/x", `"/x"`},
	"containerd":                   {"/x.sock", `"/x.sock"`},
	"containerd-namespace":         {"x", `"x"`},
	"data-root":                    {"/x", `"/x"`},
	"debug":                        {"true", `true`},
	"default-address-pool":         {"base=10.0.0.0/8,size=24", `[{"base": "10.0.0.0/8", "size": 24}]`},
	"default-cgroupns-mode":        {"host", `"host"`},
	"default-ipc-mode":             {"shareable", `"shareable"`},
	"default-network-opt":          {"bridge=com.docker.network.driver.mtu=1400", `{"bridge": {"com.docker.network.driver.mtu": "1400"}}`},
	"default-runtime":              {"io.containerd.runc.v2", `"io.containerd.runc.v2"`},
	"default-shm-size":             {"32m", `"32M"`},
	"default-stop-timeout":         {"3", `3`},
	"shutdown-timeout":             {"120", `120`},
	"default-ulimit":               {"nofile=10:20", `{"nofile": {"Name": "nofile", "Soft": 10, "Hard": 20}}`},
	"dns":                          {"10.0.0.1", `["10.0.0.1"]`},
	"dns-opt":                      {"ndots:1", `["ndots:1"]`},
	"dns-search":                   {"x.test", `["x.test"]`},
	"kept-logs-size":               {"5m", `"5m"`},
	"reclaim-threshold":            {"0", `0`},
	"docker-socket":                {"never", `"never"`},
	"exec-root":                    {"/x", `"/x"`},
	"experimental":                 {"true", `true`},
	"fixed-cidr":                   {"10.9.1.0/24", `"10.9.1.0/24"`},
	"group":                        {"x", `"x"`},
	"host":                         {"unix:///x", `["unix:///x"]`},
	"host-gateway-ip":              {"10.0.0.9", `["10.0.0.9"]`},
	"http-proxy":                   {"http://p", `"http://p"`},
	"https-proxy":                  {"http://p", `"http://p"`},
	"icc":                          {"false", `false`},
	"init":                         {"true", `true`},
	"insecure-registry":            {"r:5000", `["r:5000"]`},
	"ip":                           {"127.0.0.1", `"127.0.0.1"`},
	"ip-forward":                   {"false", `false`},
	"ip-masq":                      {"false", `false`},
	"iptables":                     {"false", `false`},
	"ip6tables":                    {"false", `false`},
	"ipv6":                         {"true", `true`},
	"fixed-cidr-v6":                {"fd00:9::/80", `"fd00:9::/80"`},
	"label":                        {"a=b", `["a=b"]`},
	"log-driver":                   {"local", `"local"`},
	"log-format":                   {"json", `"json"`},
	"log-level":                    {"warn", `"warn"`},
	"log-opt":                      {"max-size=1m", `{"max-size": "1m"}`},
	"max-concurrent-downloads":     {"5", `5`},
	"metrics-addr":                 {"127.0.0.1:9323", `"127.0.0.1:9323"`},
	"mtu":                          {"1400", `1400`},
	"no-new-privileges":            {"true", `true`},
	"no-proxy":                     {"x", `"x"`},
	"pidfile":                      {"/x", `"/x"`},
	"registry-mirror":              {"http://m", `["http://m"]`},
	"seccomp-profile":              {"unconfined", `"unconfined"`},
	"selinux-enabled":              {"true", `true`},
	"userns-remap":                 {"default", `"default"`},
	"swarm-default-advertise-addr": {"eth1", `"eth1"`},
	"tls":                          {"true", `true`},
	"tlscacert":                    {"/x", `"/x"`},
	"tlscert":                      {"/x", `"/x"`},
	"tlskey":                       {"/x", `"/x"`},
	"tlsverify":                    {"true", `true`},
}

// TestEverySettingIsHonouredOrRefused sets each setting as a flag and in the file.
func TestEverySettingIsHonouredOrRefused(t *testing.T) {
	for _, s := range settings {
		if !s.inFile() {
			continue
		}
		v := settingValues[s.flag]
		if s.support != works {
			v.flag, v.file = "x", `"x"`
			if s.bool {
				v.flag, v.file = "true", `true`
				if s.unmet("false") {
					v.flag, v.file = "false", `false`
				}
			}
		}
		if v.file == "" {
			t.Errorf("%s: the test has no value for it", s.name())
			continue
		}
		if s.flag != "" {
			sent(t, s, "--"+s.flag, []string{"--" + s.flag + "=" + v.flag}, "")
			for _, allowed := range s.allowed {
				if c, err := configured(t, []string{"--" + s.flag + "=" + allowed}, nil, ""); err != nil || len(c.notices) > 0 {
					t.Errorf("--%s=%s matches the daemon's behaviour: got %v %v, want no error or notice", s.flag, allowed, err, c.notices)
				}
			}
		}
		file := fmt.Sprintf(`{%q: %s}`, s.name(), v.file)
		if proxies[s.flag] {
			file = `{"proxies": ` + file + `}`
		}
		sent(t, s, s.name(), nil, file)
	}
}

// sent checks how one setting was handled.
func sent(t *testing.T, s setting, called string, args []string, file string) {
	t.Helper()
	// TLS needs its files to be valid.
	if strings.HasPrefix(s.flag, "tls") {
		for _, f := range []string{"tlscacert", "tlscert", "tlskey"} {
			if f != s.flag {
				args = append(args, "--"+f+"=/y")
			}
		}
	}
	c, err := configured(t, args, nil, file)
	switch s.support {
	case refused:
		if err == nil || !strings.Contains(err.Error(), called+"=") || !strings.Contains(err.Error(), s.note) {
			t.Errorf("%s%s: got %v, want it refused by name, with the reason", args, file, err)
		}
	case idle:
		if err != nil || len(c.notices) != 1 || c.notices[0].setting != s.name() || c.notices[0].unmet {
			t.Errorf("%s%s: %v, noted %v", args, file, err, c.notices)
		}
	case ignored:
		if err != nil || len(c.notices) != 1 || !strings.HasPrefix(c.notices[0].setting, s.name()+"=") || !c.notices[0].unmet {
			t.Errorf("%s%s: %v, noted %v", args, file, err, c.notices)
		}
	case works:
		plain := Default()
		if err := plain.Validate(); err != nil {
			t.Fatal(err)
		}
		plain.TLSCA, plain.TLSCert, plain.TLSKey = "/y", "/y", "/y"
		if !strings.HasPrefix(s.flag, "tls") {
			plain.TLSCA, plain.TLSCert, plain.TLSKey = "", "", ""
		}
		plain.ConfigFile = c.ConfigFile
		same := reflect.DeepEqual(plain, c)
		if err != nil || len(c.notices) > 0 || same {
			t.Errorf("%s%s: %v, noted %v, changes something: %v", args, file, err, c.notices, !same)
		}
	}
}

// TestSettingsAreTheFlags checks that every flag is in the table of settings, and the other way round.
func TestSettingsAreTheFlags(t *testing.T) {
	c := Default()
	fs := pflag.NewFlagSet("daemon", pflag.ContinueOnError)
	fs.SetOutput(io.Discard)
	addFlags(fs, &c)
	known := map[string]bool{}
	for _, s := range settings {
		known[s.flag] = true
		if s.flag != "" && fs.Lookup(s.flag) == nil {
			t.Errorf("--%s is in the table of settings, but is not a flag", s.flag)
		}
	}
	fs.VisitAll(func(f *pflag.Flag) {
		if !known[f.Name] {
			t.Errorf("--%s is not in the table of settings", f.Name)
		}
	})
}

// TestEmptySettingsHaveNoEffect checks that a file which leaves every setting empty, as templates do, has
// no effect.
func TestEmptySettingsHaveNoEffect(t *testing.T) {
	for _, empty := range []string{`""`, `null`, `[]`, `{}`} {
		for _, s := range settings {
			switch {
			case !s.inFile() || proxies[s.flag]:
				continue
			case s.flag == "cdi-spec-dir" && empty == `[]`:
				continue // turns CDI off
			case empty != `null` && (s.flag == "default-address-pool" && empty != `[]` || (s.flag == "default-ulimit" || s.flag == "add-runtime" || s.flag == "default-network-opt") && empty != `{}`):
				continue // of the wrong type
			}
			c, err := configured(t, nil, nil, fmt.Sprintf(`{%q: %s}`, s.name(), empty))
			plain := Default()
			if e := plain.Validate(); e != nil {
				t.Fatal(e)
			}
			plain.ConfigFile = c.ConfigFile
			if err != nil || !reflect.DeepEqual(plain, c) {
				t.Errorf("%s: %s: %v, want the default config, got %+v", s.name(), empty, err, c)
			}
		}
	}
}
