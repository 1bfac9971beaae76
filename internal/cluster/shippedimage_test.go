package cluster

import "testing"

func TestAShippedImageIsNotPinned(t *testing.T) {
	const digest = "@sha256:0123"
	for ref, want := range map[string]string{
		"skep/whoami:latest" + digest: "skep/whoami:latest", "skep/whoami" + digest: "skep/whoami", "skep/whoami:latest": "skep/whoami:latest",
		"skep/whoamix:1" + digest: "skep/whoamix:1" + digest, "nginx:1" + digest: "nginx:1" + digest,
	} {
		if got := OwnBuild(ref); got != want {
			t.Errorf("%s: %s, want %s", ref, got, want)
		}
	}
}
