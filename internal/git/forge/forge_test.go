package forge

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
)

// TestStatusesFitTheAPIs uses mocks of "Create a commit status" of GitHub and "Set commit pipeline status" of GitLab.
func TestStatusesFitTheAPIs(t *testing.T) {
	for kind, api := range map[string]struct {
		path           string
		states         []string
		maxDescription int
	}{
		GitHub: {"/api/v3/repos/team/shop/statuses/abc", []string{"pending", "success", "failure", "success", "failure", "error"}, 140},
		GitLab: {"/api/v4/projects/team%2Fshop/statuses/abc", []string{"running", "success", "failed", "canceled", "failed", "canceled"}, 255},
	} {
		stack, got := strings.Repeat("s", 62), make(chan string, 1)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var body struct{ State, Context, Description string }
			switch err := json.NewDecoder(r.Body).Decode(&body); {
			case r.Header.Get("Authorization") != "Bearer token":
				w.WriteHeader(http.StatusUnauthorized)
			case r.Method != http.MethodPost || r.URL.EscapedPath() != api.path:
				w.WriteHeader(http.StatusNotFound)
			case err != nil || !slices.Contains(api.states, body.State) || len(body.Description) > api.maxDescription:
				w.WriteHeader(http.StatusUnprocessableEntity)
			default:
				got <- body.Context + " " + body.State
				w.WriteHeader(http.StatusCreated)
			}
		}))
		defer server.Close()
		f := &cluster.StackFollow{FollowSpec: cluster.FollowSpec{URL: "git@127.0.0.1:team/shop.git", Forge: kind, ForgeURL: server.URL}, Token: "token"}
		for i, outcome := range []State{Deploying, Served, Failed, Superseded, Blocked, Cancelled} {
			if err := Send(t.Context(), f, Status{Stack: stack, Commit: "abc", State: outcome}); err != nil {
				t.Errorf("%s, %s: %v", kind, outcome, err)
			} else if state := <-got; state != "skep/"+stack+" "+api.states[i] {
				t.Errorf("%s, %s: %s", kind, outcome, state)
			}
		}
		f.Token = "revoked"
		if err := Send(t.Context(), f, Status{Commit: "abc", State: Served}); err == nil || !strings.Contains(err.Error(), "401") {
			t.Errorf("%s with a revoked token: %v", kind, err)
		}
	}
}

func TestTheAPIFollowsFromTheURL(t *testing.T) {
	for _, c := range [][3]string{
		{"git@github.com:team/shop.git", "", "https://api.github.com/repos/team/shop"},
		{"ssh://git@gitlab.example.com:2222/a/b/shop.git", "", "https://gitlab.example.com/api/v4/projects/a%2Fb%2Fshop"},
		{"https://gitea.example.com/git/team/shop", "https://gitea.example.com/git/", "https://gitea.example.com/git/api/v1/repos/team/shop"},
	} {
		u, _ := git.ParseURL(c[0])
		if got := apiOf(Kind(&cluster.StackFollow{FollowSpec: cluster.FollowSpec{URL: c[0]}, Token: "token"}), c[1], u); got != c[2] {
			t.Errorf("%s: %s", c[0], got)
		}
	}
}

func TestGitLabEndsAStatusInItsPipeline(t *testing.T) {
	posts, mux := make(chan map[string]any, 2), http.NewServeMux()
	mux.HandleFunc("GET /api/v4/projects/shop/repository/commits/abc/statuses", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("ref") == "fix/cart" && r.FormValue("name") == "skep/shop" {
			w.Write([]byte(`[{"status": "running", "pipeline_id": 7}, {"status": "failed", "pipeline_id": 8}]`))
		}
	})
	mux.HandleFunc("POST /api/v4/projects/shop/statuses/abc", func(_ http.ResponseWriter, r *http.Request) {
		var body map[string]any
		json.NewDecoder(r.Body).Decode(&body)
		posts <- body
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	f := &cluster.StackFollow{FollowSpec: cluster.FollowSpec{URL: server.URL + "/shop", Forge: GitLab}, Token: "token"}
	for _, outcome := range []State{Deploying, Served} {
		if err := Send(t.Context(), f, Status{Stack: "shop", Commit: "abc", Branch: "fix/cart", State: outcome}); err != nil {
			t.Fatal(err)
		}
	}
	close(posts)
	if got := <-posts; got["state"] != "success" || got["ref"] != "fix/cart" || got["pipeline_id"] != 7.0 {
		t.Error(got)
	}
}
