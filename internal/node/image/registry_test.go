package image

import (
	"testing"
)

func TestPlainHTTPOnlyWhereAllowed(t *testing.T) {
	s := New(Config{Insecure: []string{"10.99.0.0/16", "hub.local:5000", "10.2.2.2:5000"}})
	for host, want := range map[string]bool{
		"10.99.0.250:5000": true, "hub.local:5000": true, "localhost:5000": true, "127.0.0.1": true, "10.2.2.2:5000": true, "[::1]:5000": true,
		"10.98.0.1:5000": false, "hub.local:5001": false, "registry-1.docker.io": false, "10.2.2.2:5001": false,
	} {
		if got := s.isInsecure(host); got != want {
			t.Errorf("%s: %v, want %v", host, got, want)
		}
	}
}
