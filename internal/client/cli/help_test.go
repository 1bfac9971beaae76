package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestTheNearestCommandIsSuggested(t *testing.T) {
	for _, c := range []struct {
		name, typed, has string
	}{
		{"skep", "servce ls", "unknown command: skep servce\n\nDid you mean 'skep service'?\n"},
		{"skep", "service sclae web=3", "Did you mean 'skep service scale'?"},
		{"docker", "service sclae web=3", "docker: unknown command: docker service sclae\n\nUsage:  docker service\n"},
	} {
		got := typed(t, c.name, map[string]string{"DOCKER_HOST": daemonOf(t, nil)}, strings.Fields(c.typed)...)
		if got.code != 1 || !strings.Contains(got.err, c.has) {
			t.Errorf("%s %s: %d %q, want %q", c.name, c.typed, got.code, got.err, c.has)
		}
	}
}

func TestHelpMarksWhatIsRefused(t *testing.T) {
	for command, want := range map[string]string{
		"service create": `(?s)--credential-spec .*\(not\s+built\s+yet\)`,
	} {
		args := append(strings.Fields(command), "--help")
		if got := typed(t, "skep", map[string]string{"DOCKER_HOST": daemonOf(t, nil)}, args...); !regexp.MustCompile(want).MatchString(got.out) {
			t.Errorf("%s:\n%s", command, got.out)
		}
	}
}

func TestHintToStartADaemon(t *testing.T) {
	if _, err := os.Stat(strings.TrimPrefix(DefaultHost, "unix://")); err == nil {
		t.Skip("SKIPPED: a skep daemon runs on this host")
	}
	if got := typed(t, "skep", nil, "ps"); got.code != 1 || !strings.Contains(got.err, "skep machine env NAME") {
		t.Errorf("%+v", got)
	}
	if got := typed(t, "skep", map[string]string{"DOCKER_HOST": "unix:///none.sock"}, "ps"); got.code != 1 || strings.Contains(got.err, "skep machine env") {
		t.Errorf("with an explicit host: %+v, want exit code 1 and no hint", got)
	}
}
