package revision

import (
	"testing"
)

func TestOnlyAnOutageOfARegistryRepeatsACommit(t *testing.T) {
	for text, want := range map[string]bool{
		"unexpected status from HEAD request to https://r.test/v2/base/manifests/1: 503 Service Unavailable":       true,
		"failed to resolve source metadata for r.test/base:1: dial tcp 192.0.2.1:443: connect: connection refused": true,
		"failed to resolve source metadata for r.test/base:9: not found":                                           false,
		`process "/bin/sh -c git fetch --timeout 5" did not complete successfully: exit code: 1`:                   false,
		"service shop_registry: its tasks answer GET / on port 80 with status 503":                                 false,
	} {
		if IsRegistryOutage(text) != want {
			t.Errorf("%s: want %t", text, want)
		}
	}
}
