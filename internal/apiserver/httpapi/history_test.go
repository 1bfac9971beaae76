package httpapi

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestUsageParameters(t *testing.T) {
	srv, _ := serve(t, &fakeEngine{}, &fakeImages{})
	for query, want := range map[string]string{
		"":                       `"Nodes":[{"ID":""`,
		"?node=a&node=b":         `"Nodes":[{"ID":"a b"`,
		"?node=":                 "invalid parameter node",
		"?nodes=a":               `unknown parameter \"nodes\"`,
		"?container=a&service=b": "container cannot be combined with other parameters",
	} {
		resp, err := http.Get(srv.URL + "/skep/usage" + query)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if !strings.Contains(string(body), want) || (resp.StatusCode == http.StatusOK) != strings.HasPrefix(want, `"`) {
			t.Errorf("%q: %d %s", query, resp.StatusCode, body)
		}
	}
}
