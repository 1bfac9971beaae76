package sanitize

import (
	"strings"
	"testing"
)

func TestRedactorWritesNamesForValues(t *testing.T) {
	var out strings.Builder
	r := &Redactor{Out: &out}
	for name, value := range map[string]string{"PIN": "4711", "ON": "1", "PW": `a"B&c`, "SK": "sk_live_0123456789", "PEM": "first\r\nsecond\n"} {
		r.Add(name, value)
	}
	for text, want := range map[string]string{
		"revision 1: -p47114711":            "revision 1: -p${PIN}${PIN}",
		`a"B&c a\"B&c a%22B%26c a"b&c`:      "${PW} ${PW} ${PW} ${PW}",
		"sk_live_0123456789, sk_live_0123…": "${SK}, ${SK}…",
		"#5 first\n#5 second":               "#5 ${PEM}\n#5 ${PEM}",
	} {
		out.Reset()
		for _, b := range []byte(text + "\n") {
			r.Write([]byte{b})
		}
		if out.String() != want+"\n" || r.Redact(text) != want {
			t.Errorf("want %q, got %q and %q", want, &out, r.Redact(text))
		}
	}
}
