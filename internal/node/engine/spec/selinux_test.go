package spec

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/node/engine/record"
)

func TestLabelOptions(t *testing.T) {
	labels := map[string]string{
		"a": "system_u:system_r:container_t:s0:c1,c2", "b": "system_u:system_r:container_t:s0:c3,c4", "off": "",
	}
	joined := func(ref string) (string, error) { return labels[ref], nil }
	likeA := "user:system_u role:system_r type:container_t level:s0:c1,c2"
	for what, c := range map[string]struct {
		hc        container.HostConfig
		want, err string
	}{
		"plain":                                  {},
		"explicit label options":                 {hc: container.HostConfig{SecurityOpt: []string{"label=type:web_t", "label:level:s0:c5"}}, want: "type:web_t level:s0:c5"},
		"not":                                    {hc: container.HostConfig{SecurityOpt: []string{"label=disable"}}, want: "disable"},
		"privileged":                             {hc: container.HostConfig{Privileged: true}, want: "disable"},
		"privileged with explicit label options": {hc: container.HostConfig{Privileged: true, SecurityOpt: []string{"label=type:spc_t"}}, want: "type:spc_t"},
		"host's processes":                       {hc: container.HostConfig{PidMode: "host"}, want: "disable"},
		"host's memory":                          {hc: container.HostConfig{IpcMode: "host"}, want: "disable"},
		"another's memory":                       {hc: container.HostConfig{IpcMode: "container:a"}, want: likeA},
		"another's both":                         {hc: container.HostConfig{IpcMode: "container:a", PidMode: "container:a"}, want: likeA},
		"one without":                            {hc: container.HostConfig{PidMode: "container:off"}},
		"two others'":                            {hc: container.HostConfig{IpcMode: "container:a", PidMode: "container:b"}, err: "--ipc and --pid containers SELinux labels aren't the same"},
	} {
		got, err := Daemon{}.LabelOptions(&c.hc, joined)
		if strings.Join(got, " ") != c.want || (err == nil) != (c.err == "") || err != nil && err.Error() != c.err {
			t.Errorf("%s: %q, %v; want %q, %q", what, got, err, c.want, c.err)
		}
	}
}

func TestLabelsAreInTheSpec(t *testing.T) {
	rec := record.Record{
		ID: strings.Repeat("a", 64), Path: "sh", Config: &container.Config{}, HostConfig: &container.HostConfig{},
		ProcessLabel: "system_u:system_r:container_t:s0:c1,c2", MountLabel: "system_u:object_r:container_file_t:s0:c1,c2",
	}
	d := Daemon{Host: roomy()}
	s, _, err := d.New(rec, Start{})
	if err != nil || s.Process.SelinuxLabel != rec.ProcessLabel || s.Linux.MountLabel != rec.MountLabel {
		t.Errorf("%v: %+v %+v", err, s.Process, s.Linux)
	}
	if p, _, err := d.Process(rec, specs.User{}, ""); err != nil || p.SelinuxLabel != rec.ProcessLabel { // an exec's
		t.Errorf("exec: %v %+v", err, p)
	}
}
