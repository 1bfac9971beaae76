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
		"mün chen.test":           "is not valid",
	} {
		o := Parse(map[string]string{HTTPHost: value})
		if got := fmt.Sprint(o.HTTPHost, o.Err(HTTPHost)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", value, got, want)
		}
	}
}
