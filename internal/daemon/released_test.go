package daemon

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/test/surface"
)

// TestKeysOfTheLastReleaseAreAccepted loads the configuration with each key of daemon.json that the last release accepted.
func TestKeysOfTheLastReleaseAreAccepted(t *testing.T) {
	for _, key := range surface.Promised(t, "key") {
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
		if !known || err != nil {
			t.Errorf("the last release started with %s: %v", file, err)
		}
	}
}
