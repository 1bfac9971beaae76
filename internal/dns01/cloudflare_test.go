package dns01

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// cloudflareMock has the zone example.com and the three calls of Cloudflare's API that the provider needs.
type cloudflareMock struct {
	sync.Mutex
	records map[string]string // by id
}

func (m *cloudflareMock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.Lock()
	defer m.Unlock()
	refuse := func(status, code int, message string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"success":false,"errors":[{"code":%d,"message":%q}],"messages":[],"result":null}`, code, message)
	}
	answer := func(result string) { fmt.Fprintf(w, `{"success":true,"errors":[],"messages":[],"result":%s}`, result) }
	var record struct {
		Type, Name, Content string
		TTL                 int
	}
	id, deletes := strings.CutPrefix(r.Method+" "+r.URL.Path, "DELETE /client/v4/zones/z1/dns_records/")
	switch call := r.Method + " " + r.URL.Path; {
	case r.Header.Get("Authorization") != "Bearer token":
		refuse(http.StatusForbidden, 10000, "Authentication error")
	case call == "GET /client/v4/zones" && r.FormValue("name") == "example.com":
		answer(`[{"id":"z1","name":"example.com"}]`)
	case call == "GET /client/v4/zones":
		answer(`[]`)
	case call == "POST /client/v4/zones/z1/dns_records" && json.NewDecoder(r.Body).Decode(&record) == nil && (record.TTL == 1 || record.TTL >= 60):
		m.records["r1"] = record.Type + " " + record.Name + " " + record.Content
		answer(`{"id":"r1"}`)
	case deletes && m.records[id] != "":
		delete(m.records, id)
		answer(`{"id":"r1"}`)
	default:
		refuse(http.StatusBadRequest, 7003, "No route for that URI")
	}
}

func TestCloudflare(t *testing.T) {
	const fqdn = "_acme-challenge.a.b.example.com."
	mock := &cloudflareMock{records: map[string]string{}}
	server := httptest.NewServer(mock)
	defer server.Close()
	provider := func(token string) *Cloudflare {
		p, err := NewCloudflare(server.URL+"/client/v4", token)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	p := provider("token\n")
	if err := p.Present(t.Context(), fqdn, "value"); err != nil || mock.records["r1"] != `TXT _acme-challenge.a.b.example.com "value"` {
		t.Errorf("the records are %q: %v", mock.records, err)
	}
	if err := p.CleanUp(t.Context(), fqdn, "value"); err != nil || len(mock.records) > 0 {
		t.Errorf("after the cleanup the records are %q: %v", mock.records, err)
	}
	for _, tc := range []struct{ token, name, want string }{{"wrong", fqdn, "Authentication error"}, {"token", "example.org.", "sees no zone"}} {
		p := provider(tc.token)
		if err := p.Present(t.Context(), tc.name, "value"); err == nil || !strings.Contains(err.Error(), tc.want) || p.CleanUp(t.Context(), tc.name, "value") != nil {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
