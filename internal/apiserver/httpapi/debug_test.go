package httpapi

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestProfiles: profiles exist only with --debug.
func TestProfiles(t *testing.T) {
	for _, debug := range []bool{false, true} {
		s := &Server{Host: Host{Debug: debug}, Member: noMember{}, Control: noControl, Log: slog.New(slog.DiscardHandler)}
		srv := httptest.NewServer(s.Handler())
		defer srv.Close()
		for path, has := range map[string]string{"/debug/pprof/": "goroutine", "/debug/pprof/goroutine?debug=1": "profile: total", "/debug/vars": "memstats"} {
			resp, err := http.Get(srv.URL + path)
			if err != nil {
				t.Fatal(err)
			}
			b, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || (resp.StatusCode == 200) != debug || strings.Contains(string(b), has) != debug {
				t.Errorf("debug %v: %s: %v %d %.200s", debug, path, err, resp.StatusCode, b)
			}
		}
	}
}
