package sanitize

import (
	"strings"
	"testing"
)

func TestPathsLoseTheirTokens(t *testing.T) {
	for path, want := range map[string][2]string{
		"/":                       {"/", "/"},
		"/api/v2/orders/1043/":    {"/api/v2/orders/1043/", "/api/v2/orders/*/"},
		"/wiki/Größe/getUserName": {"/wiki/Größe/getUserName", "/wiki/Größe/getUserName"},
		"/report-2027-01-08.csv":  {"/report-2027-01-08.csv", "/*.csv"},
		"/assets/app-4f9aB1c2.js": {"/assets/*.js", "/assets/*.js"},
		"/d/123e4567-e89b-12d3-a456-426614174000/edit": {"/d/*/edit", "/d/*/edit"},
		"/s/aB3dE9":                      {"/s/*", "/s/*"},
		"/s/eyJhbGciOiJub25lIn0.e30.":    {"/s/*", "/s/*"},
		"/s/qwxkrtzpla":                  {"/s/*", "/s/*"},
		"/card/4111-1111-1111-1111":      {"/card/*", "/card/*"},
		"/users/ann@example.com":         {"/users/*", "/users/*"},
		"/cart;jsessionid=AB12":          {"/*", "/*"},
		"/password-reset/ann/483920":     {"/password-reset/*/*", "/password-reset/*/*"},
		"/<b>\x1b\xff":                   {"/*", "/*"},
		"/a/" + strings.Repeat("b", 999): {"/a/*", "/a/*"},
	} {
		masked := Path(path)
		if got := [2]string{masked, Pattern(masked)}; got != want {
			t.Errorf("%q: got %q, want %q", path, got, want)
		}
		if again := Path(want[1]); again != want[1] {
			t.Errorf("a search for the pattern %q looks for %q", want[1], again)
		}
	}
}
