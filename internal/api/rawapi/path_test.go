package rawapi

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/moby/moby/client"
)

func TestAnEscapedNameArrivesAsItWasTyped(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("/v1.52/stacks/{name}/seal", func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.PathValue("name")) })
	server := httptest.NewServer(mux)
	defer server.Close()
	api, err := client.New(client.WithHost("tcp://"+server.Listener.Addr().String()), client.WithAPIVersion("1.52"))
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"My Blog", "a/b", "100%"} {
		answer, err := Do(t.Context(), api, "GET", "/stacks/"+url.PathEscape(name)+"/seal", nil, nil)
		if err != nil {
			t.Fatal(err)
		}

		got, _ := io.ReadAll(answer)
		answer.Close()
		if string(got) != name {
			t.Errorf("%q has arrived as %q", name, got)
		}
	}
}
