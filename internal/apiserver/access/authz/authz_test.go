package authz

import (
	"net/http"
	"testing"
)

func TestPluginsGetNoCredentials(t *testing.T) {
	h := http.Header{"Content-Type": {"application/json"}}
	for path, want := range map[string][2]bool{
		"/containers/create":       {true, true},
		"/auth":                    {false, false},
		"/skep/access/create":      {true, false},
		"/skep/access/ci/rotate":   {true, false},
		"/skep/access/ci/password": {false, false},
		"/skep/access/oidc":        {false, false},
	} {
		if got := [2]bool{SendsRequestBody(path, h), SendsResponseBody(path, h)}; got != want {
			t.Errorf("%s: the bodies of request and response are sent: %v, want %v", path, got, want)
		}
	}
}
