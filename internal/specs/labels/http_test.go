package labels

import (
	"fmt"
	"strings"
	"testing"
)

func TestHostNamesAreConvertedOrRefusedWithWhatToWrite(t *testing.T) {
	for value, want := range map[string]string{
		"MÜNCHEN.test./a, b.test": "[xn--mnchen-3ya.test/a b.test]",
		"a.test:8080":             "write a.test, and put the port of the tasks in --http-port 8080",
		"b.test,*.a.test":         "rule=HostRegexp(`^[^.]+\\.a\\.test$`)",
		"https://a.test":          "without a scheme",
		"2001:DB8:0::1/a, [::1]":  "[[2001:db8::1]/a [::1]]",
		"[fe80::1%eth0]":          "is not valid",
		"[192.0.2.1]":             "is not valid",
		"mün chen.test":           "is not valid",
	} {
		o := Parse(map[string]string{HTTPHost: value})
		if got := fmt.Sprint(o.HTTPHost, o.Err(HTTPHost)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", value, got, want)
		}
	}
}
