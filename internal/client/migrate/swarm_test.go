package migrate

import (
	"cmp"
	"io"
	"net/http"
	"path"
	"strings"
	"testing"

	"github.com/moby/moby/client"
)

// answers is a daemon in memory. It answers by the last element of a path, and with an empty object if that is missing.
type answers map[string]string

func (a answers) RoundTrip(r *http.Request) (*http.Response, error) {
	body := cmp.Or(a[path.Base(r.URL.Path)], "{}")
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func (a answers) client(t *testing.T) *client.Client {
	api, err := client.New(client.WithHost("http://daemon.invalid"), client.WithHTTPClient(&http.Client{Transport: a}))
	if err != nil {
		t.Fatal(err)
	}
	return api
}

func TestAHostThatJoinsLateLeavesTheSpecsOfOtherNodesAlone(t *testing.T) {
	c := &creator{api: answers{"new": `{"Status":{"State":"down"}}`}.client(t), nodeIDs: map[string]string{"a": "new"}}
	// Only a node whose spec is restored must be ready.
	for p, want := range map[phase]string{switching: "it is down", serving: "", finishing: "", finished: ""} {
		if err := c.restoreNodeSpec(t.Context(), inPhases(string(p)).Nodes[0]); !fails(err, want) {
			t.Errorf("%s: got %v, want %q", p, err, want)
		}
	}
}
