package httpapi

import (
	"net/http"
	"strings"
	"testing"
)

// TestPagesOfOtherSites: requests from web pages of other sites change nothing. Clients that are not browsers
// are accepted.
func TestPagesOfOtherSites(t *testing.T) {
	srv, _ := serve(t, &fakeEngine{}, &fakeImages{})
	for _, c := range []struct {
		method, path string
		header       map[string]string
		refused      bool
	}{
		{"POST", "/containers/prune", nil, false},
		{"POST", "/containers/prune", map[string]string{"Origin": srv.URL}, false},
		{"POST", "/containers/prune", map[string]string{"Origin": "http://ui.example", "Sec-Fetch-Site": "same-origin"}, false}, // behind a proxy
		// The browser leaves out Sec-Fetch-Site where the proxy's page came without TLS.
		{"POST", "/containers/prune", map[string]string{"Origin": "http://ui.example", "X-Forwarded-For": "10.0.0.1"}, false},
		{"POST", "/containers/prune", map[string]string{"Origin": "http://ui.example", "X-Forwarded-For": "10.0.0.1", "X-Forwarded-Host": "ui.example, inner.example"}, false},
		{"POST", "/containers/prune", map[string]string{"Origin": "http://other.example", "X-Forwarded-For": "10.0.0.1", "X-Forwarded-Host": "ui.example"}, true},
		{"POST", "/containers/prune", map[string]string{"Origin": "http://other.example"}, true},
		{"DELETE", "/containers/box", map[string]string{"Origin": "null"}, true},
		{"POST", "/containers/prune", map[string]string{"Sec-Fetch-Site": "cross-site"}, true},
		{"GET", "/containers/json", map[string]string{"Origin": "http://other.example"}, false}, // the browser does not show the answer to the page
		{"GET", "/containers/box/attach/ws", map[string]string{"Origin": "http://other.example", "Sec-WebSocket-Key": "x"}, true},
		{"GET", "/containers/box/attach/ws", map[string]string{"Origin": "http://localhost", "Sec-WebSocket-Key": "x"}, false}, // by programs
		{"GET", "/containers/box/attach/ws", map[string]string{"Origin": "http://any.example/", "Sec-WebSocket-Key": "x"}, false},
	} {
		req, err := http.NewRequest(c.method, srv.URL+c.path, strings.NewReader(""))
		if err != nil {
			t.Fatal(err)
		}
		for k, v := range c.header {
			req.Header.Set(k, v)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if (resp.StatusCode == http.StatusForbidden) != c.refused {
			t.Errorf("%s %s %v: %s", c.method, c.path, c.header, resp.Status)
		}
	}
}
