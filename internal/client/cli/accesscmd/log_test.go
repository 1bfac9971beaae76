package accesscmd

import (
	"strings"
	"testing"
)

func TestAClientCannotForgeLinesOfTheAuditLog(t *testing.T) {
	var out strings.Builder
	err := printAudit(&out, strings.NewReader(`{"From":"192.0.2.1:1","Method":"GET","Path":"/a\nb\u001b[2J","Status":401}`))
	if want := " GET /a b?[2J: 401\n"; err != nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("%q, %v; want it to end with %q", out.String(), err, want)
	}
}
