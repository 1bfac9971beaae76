package image

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// TestRetryAfterIsRespected checks that after status 429 a user sends no request to the registry before the
// given time, and that other users are not delayed.
func TestRetryAfterIsRespected(t *testing.T) {
	for name, c := range map[string]struct {
		after string
		wait  time.Duration // until the next request reaches the registry; 0 if it fails at once
	}{
		"seconds":  {"7", 7 * time.Second},
		"no time":  {"", defaultPause},
		"tomorrow": {"80000", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, asked := time.Now(), []time.Duration{}
				all := &limits{}
				ask := func(who string) string {
					t.Helper()
					client := limitedTransport{roundTrip(func(r *http.Request) (*http.Response, error) {
						asked = append(asked, time.Since(began))
						w := httptest.NewRecorder()
						if len(asked) == 1 {
							w.Header().Set("Retry-After", c.after)
							w.WriteHeader(http.StatusTooManyRequests)
							io.WriteString(w, `{"errors":[{"message":"slow down"}]}`)
						}
						return w.Result(), nil
					}), all, who}
					req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://registry/v2/", nil)
					if err != nil {
						t.Fatal(err)
					}
					resp, err := client.RoundTrip(req)
					if err != nil {
						t.Fatal(err)
					}
					defer resp.Body.Close()
					body, err := io.ReadAll(resp.Body)
					if err != nil {
						t.Fatal(err)
					}
					return resp.Status + " " + string(body)
				}
				if said := ask("me"); !strings.Contains(said, "slow down") {
					t.Errorf("response = %s, want slow down", said)
				}
				if ask("other"); asked[1] != 0 {
					t.Errorf("another user waited for %v", asked[1])
				}
				said := ask("me")
				switch {
				case c.wait > 0 && (len(asked) != 3 || asked[2] != c.wait):
					t.Errorf("asked after %v, want %v", asked, c.wait)
				case c.wait == 0 && (len(asked) != 2 || !strings.Contains(said, "429") || !strings.Contains(said, "slow down (the registry is not asked before 2000-01-01 22:13:20 UTC)")):
					t.Errorf("unexpected result of a request after %v: %s", asked, said)
				}
			})
		})
	}
}

// TestAnonymousRateLimitSparesAuthenticatedBuilds covers builds, which add their own credentials to requests.
func TestAnonymousRateLimitSparesAuthenticatedBuilds(t *testing.T) {
	asked := 0
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked++
		if r.Header.Get("Authorization") == "" {
			w.Header().Set("Retry-After", "80000")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer srv.Close()
	hosts, err := New(Config{Certs: t.TempDir()}).Hosts(srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		token        string
		code, asking int
	}{{"", 429, 1}, {"", 429, 1}, {"Bearer x", 200, 2}} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, srv.URL+"/v2/", nil)
		if err != nil {
			t.Fatal(err)
		}
		if c.token != "" {
			req.Header.Set("Authorization", c.token)
		}
		resp, err := hosts[0].Client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != c.code || asked != c.asking {
			t.Errorf("with %q: %s, the registry was asked %d times", c.token, resp.Status, asked)
		}
	}
}
