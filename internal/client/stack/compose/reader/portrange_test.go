package reader

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
)

func TestTooManyPortsAreRefusedBeforeTheyAreExpanded(t *testing.T) {
	for ports, want := range map[string]string{
		`"8000-8009:80-89/udp", "[::]:53:53"`:         "",
		`"1000-60000:1000-60000"`:                     "has 59001 ports",
		`"127.0.0.1:1000-60000:80"`:                   "has 59001 ports",
		strings.Repeat(`"1000-1999:1000-1999", `, 17): "the files publish more than",
	} {
		for _, literal := range []bool{false, true} {
			t.Chdir(files(t, map[string]string{"compose.yml": "services: {a: {image: b, ports: [" + ports + "]}}"}))

			_, err := Load(t.Context(), "app", compose.Source{Files: []string{"compose.yml"}, Literal: literal})
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%.40s, literal %t: %v", ports, literal, err)
			}
		}
	}
}
