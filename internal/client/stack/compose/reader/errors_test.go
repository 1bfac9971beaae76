package reader

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/compose"
)

func TestASyntaxErrorNamesItsFile(t *testing.T) {
	for _, bad := range []string{"services: [oops", "services:\n\ta: b", "services: {}\nservices: {}", "services: {}\n---\n["} {
		named := map[string]string{
			"bad.yml": bad, "good.yml": "services: {a: {image: b}}",
			"include.yml": "include: [bad.yml]", "extends.yml": "services: {a: {extends: {file: bad.yml, service: a}}}",
		}
		for _, given := range []string{"bad.yml", "good.yml bad.yml", "bad.yml good.yml", "include.yml", "extends.yml"} {
			for _, stack := range []string{"app", ""} {
				t.Chdir(files(t, named))
				_, err := Load(t.Context(), stack, compose.Source{Files: strings.Fields(given)})
				if err == nil || !strings.Contains(err.Error(), "bad.yml: ") {
					t.Errorf("%q in %s, as stack %q: %v", bad, given, stack, err)
				}
			}
		}
	}
}
