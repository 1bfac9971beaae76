package daemon

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/test/surface"
)

// refusedSince lists the keys of daemon.json that released builds accepted and ignored, and that now
// prevent the daemon from starting.
var refusedSince = map[string]string{}

// TestKeysOfReleasesAreAccepted loads the configuration with each key of daemon.json that a released build
// accepted.
func TestKeysOfReleasesAreAccepted(t *testing.T) {
	had, err := surface.Released("key")
	if err != nil || len(had) == 0 {
		t.Fatalf("%d keys: %v", len(had), err)
	}
	for key, releases := range had {
		s, known := settingOf(key)
		value := settingValues[s.flag].file
		if value == "" {
			value = `"x"`
			if s.bool {
				value = `true`
			}
		}
		file := fmt.Sprintf(`{%q: %s}`, key, value)
		var args []string
		if key == "tls" || key == "tlsverify" {
			args = []string{"--tlscacert=/y", "--tlscert=/y", "--tlskey=/y"}
		}
		_, err := configured(t, args, nil, file)
		if (!known || err != nil) != (refusedSince[key] != "") {
			t.Errorf("%v started with %s: %v", releases, file, err)
		}
	}
}
