package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access/authz"
	"github.com/skep-dev/skep/internal/skepapi"
)

// TestAuthorizationPluginsGetTheWholeRequest: a plugin decides about bodies of every size that the API takes, and
// about the answer before the client has it.
func TestAuthorizationPluginsGetTheWholeRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := twoStacks(t)
		deny := ""
		var asked []authz.Exchange
		s.Plugins = &authz.Plugins{Names: func() []string { return []string{"opa"} }, Call: func(_ context.Context, _, _, method string, _ time.Duration, in, out any) error {
			x := *in.(*authz.Exchange)
			asked = append(asked, x)
			return json.Unmarshal(fmt.Appendf(nil, `{"Allow":%t,"Msg":"no"}`, method != deny), out)
		}}
		var records []skepapi.Audited
		s.Audit = func(a skepapi.Audited) { records = append(records, a) }
		h := s.Handler()
		body := `{"Image":"a","Env":["` + strings.Repeat("x", 2<<20) + `"]}`
		send := func() (int, string) {
			asked = nil
			r := httptest.NewRequest("POST", "/v1.41/containers/create?name=new", strings.NewReader(body))
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set("X-Registry-Auth", "secret")
			return answer(t, h, r, nil)
		}
		code, made := send()
		if code != http.StatusCreated || len(asked) != 2 || string(asked[0].RequestBody) != body || asked[0].RequestURI != "/v1.41/containers/create?name=new" ||
			asked[0].RequestHeaders["X-Registry-Auth"] != "" || asked[1].ResponseStatusCode != code || string(asked[1].ResponseBody) != made {
			t.Errorf("%d %s, asked %d times", code, made, len(asked))
		}
		for _, deny = range []string{"AuthZPlugin.AuthZReq", "AuthZPlugin.AuthZRes"} {
			if code, made := send(); code != http.StatusForbidden || !strings.Contains(made, "authorization denied by plugin opa: no") {
				t.Errorf("denied by %s: %d %s", deny, code, made)
			}
		}
		if len(records) != 3 || records[0].Object != "new" || records[0].Status != http.StatusCreated || records[1].Status != http.StatusForbidden {
			t.Errorf("audit log: %+v", records)
		}
	})
}
