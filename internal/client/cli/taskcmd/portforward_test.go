package taskcmd

import "testing"

func TestForwardedPorts(t *testing.T) {
	for text, want := range map[string][2]string{"80": {"80", "80"}, "8080:80": {"8080", "80"}, ":80": {"0", "80"}} {
		if local, remote, err := parsePorts(text); err != nil || [2]string{local, remote} != want {
			t.Errorf("%s: %s, %s, %v", text, local, remote, err)
		}
	}
	for _, text := range []string{"", ":", "80:", "0", "8080:0", "65536", "-1", "a:80", "1:2:3", "80/tcp"} {
		if local, remote, err := parsePorts(text); err == nil {
			t.Errorf("%q: %s, %s", text, local, remote)
		}
	}
}
