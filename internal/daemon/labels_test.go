package daemon

import (
	"strings"
	"testing"
)

func TestInvalidDaemonLabels(t *testing.T) {
	for label, want := range map[string]string{
		"skep.allow=privileged,devices,host": "", "zone=a": "",
		"skep.alow=host":               "the nearest is skep.allow",
		"skep.allow=priviledged":       `"priviledged" is not valid`,
		"skep.publish.sources=1.1.1.1": "is a label of the service",
	} {
		name, value, _ := strings.Cut(label, "=")
		if err := checkLabels(map[string]string{name: value}); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", label, err, want)
		}
	}
}
