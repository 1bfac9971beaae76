package httpapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
)

func TestAClientThatIsTooOldIsToldToUpgrade(t *testing.T) {
	srv, _ := serve(t, &fakeEngine{}, &fakeImages{})
	isTold := func(err error) bool { return strings.Contains(fmt.Sprint(err), "upgrade skep on this computer") }

	for agent, tooOld := range map[string]bool{
		"Docker-Client/0adf334 (linux)":         true,
		"Docker-Client/1.0.0 (linux)":           true,
		"Docker-Client/1.2.0 (darwin)":          true,
		"Docker-Client/1.3.0 (linux)":           true,
		"Docker-Client/1.4.0 (linux)":           false,
		"Docker-Client/1.13.1 (linux)":          false,
		"Docker-Client/29.0.0 (linux)":          false,
		"Docker-Client/unknown-version (linux)": false,
		"docker-sdk-python/1.2.0":               false,
	} {
		api, err := client.New(client.WithHost("tcp://"+srv.Listener.Addr().String()), client.WithUserAgent(agent))
		if err != nil {
			t.Fatal(err)
		}
		defer api.Close()

		if _, err := api.ServerVersion(t.Context(), client.ServerVersionOptions{}); err != nil {
			t.Errorf("%s: version: %v", agent, err)
		}
		if _, err := api.ContainerList(t.Context(), client.ContainerListOptions{}); isTold(err) != tooOld {
			t.Errorf("%s: a route of Docker: %v", agent, err)
		}

		withGoAgent := http.Header{"User-Agent": {"Go-http-client/1.1"}} // as all releases up to 1.3.0 send it
		if _, err := rawapi.DoWithHeader(t.Context(), api, "GET", "/skep/stacks", nil, withGoAgent, nil); isTold(err) != tooOld {
			t.Errorf("%s: a route of skep: %v", agent, err)
		}
	}
}

func TestACurrentClientMayUseTheAPIVersionThatMarksOldOnes(t *testing.T) {
	srv, _ := serve(t, &fakeEngine{}, &fakeImages{})
	api, err := client.New(client.WithHost("tcp://"+srv.Listener.Addr().String()), client.WithAPIVersion(oldClientAPIVersion))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()

	if err := rawapi.GetJSON(t.Context(), api, "/containers/json", nil); err != nil {
		t.Error(err)
	}
}
