package spec

import (
	"testing"

	"github.com/moby/moby/api/types/container"
)

func TestWritableCgroupsIsABoolean(t *testing.T) {
	for opt, want := range map[string]struct{ valid, on bool }{
		"writable-cgroups": {true, true}, "writable-cgroups=true": {true, true}, "writable-cgroups:1": {true, true},
		"writable-cgroups=false": {true, false}, "writable-cgroups=yess": {}, "writable-cgroups=": {},
	} {
		hc := &container.HostConfig{SecurityOpt: []string{opt}}
		if err := (Daemon{}).validateModes(hc); (err == nil) != want.valid {
			t.Errorf("a new container with %s: %v", opt, err)
		}
		if sec, err := (Daemon{}).security(hc); err != nil || sec.writableCgrps != want.on {
			t.Errorf("an existing container with %s: writable %v, %v", opt, sec.writableCgrps, err)
		}
	}
}
