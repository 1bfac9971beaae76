package secretinput

import (
	"strings"
	"testing"
)

func TestAmbiguousPassphrasesGetAWarning(t *testing.T) {
	for passphrase, want := range map[string]bool{"caf\u00e9 noir": false, "cafe\u0301 noir": true, "two\u00a0words": true, "\ufeffword": true} {
		var out strings.Builder
		if WarnIfAmbiguous(&out, passphrase); (out.Len() > 0) != want {
			t.Errorf("%+q: %q", passphrase, &out)
		}
	}
}
