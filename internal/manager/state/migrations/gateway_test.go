package migrations

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// convertedGateway returns a state with a gateway and further objects after convertGateway, and the number of changes.
func convertedGateway(t *testing.T, settings string, objects ...store.Change) (store.View, int) {
	t.Helper()
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{labels.Gateway: "true"}}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Env: []string{cluster.GatewayEnv + `={"HTTPPort":80,"HTTPSPort":443` + settings + "}"}}
	st := store.New()
	if err := st.Apply(1, store.Entry{Changes: append(objects, store.Services.Create(&cluster.Service{ID: "gateway", Spec: spec}))}); err != nil {
		t.Fatal(err)
	}

	changes, err := convertGateway(st.View())
	if err == nil {
		err = st.Apply(2, store.Entry{Changes: changes})
	}
	if err != nil {
		t.Fatal(err)
	}

	if again, _ := convertGateway(st.View()); len(again) > 0 {
		t.Errorf("a second run has %d changes", len(again))
	}
	return st.View(), len(changes)
}

func TestAConvertedGatewayServesTheSameRoutes(t *testing.T) {
	const router, current = "traefik.http.routers.a.", `,"Format":1,"Routing":{"Expose":"enabled","HTTPS":"preferred"}`
	inner := map[string]string{"traefik.constraint-label": "inner"}
	redirect := map[string]string{
		"traefik.enable": "true", router + "entrypoints": "web", router + "middlewares": "m", "traefik.http.middlewares.m.headers.SSLRedirect": "true",
	}

	for name, c := range map[string]struct {
		settings string
		labels   map[string]string
		want     string
		changes  int
	}{
		"without traefik.enable":    {"", nil, "served", 1},
		"with any constraint":       {"", inner, "served", 1},
		"with a chosen constraint":  {`,"Format":1,"Routing":{"Constraints":["a=b"]}`, inner, "hidden", 1},
		"with an ignored redirect":  {"", redirect, "served", 2},
		"with a redirect in effect": {current, redirect, "redirected", 0},
		"hidden by its settings":    {current, nil, "hidden", 0},
	} {
		web := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web", Labels: map[string]string{router + "rule": "Host(`a.test`)"}}}
		for label, value := range c.labels {
			web.Labels[label] = value
		}

		v, changes := convertedGateway(t, c.settings, store.Services.Create(&cluster.Service{ID: "web", Spec: web}))
		got := "hidden"
		if routes := v.Routes()["web"].Routes; len(routes) == 1 && !routes[0].Refuse {
			got = "served"
			if slices.ContainsFunc(routes[0].Middlewares, route.RedirectsToHTTPS) {
				got = "redirected"
			}
		}
		if got != c.want || changes != c.changes {
			t.Errorf("%s: %s after %d changes, want %s after %d", name, got, changes, c.want, c.changes)
		}
	}
}

func TestTheACMEAccountWithTheConfiguredAddressIsKept(t *testing.T) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, _ := x509.MarshalECPrivateKey(key)
	var files []store.Change
	for _, user := range []string{"a", "ops", "z"} {
		path := "acme/ca.test-dir/users/" + user + "@a.test/" + user
		account := fmt.Appendf(nil, `{"contact":["mailto:%s@a.test"],"location":"https://ca.test/%[1]s"}`, user)
		files = append(files, store.GatewayFiles.Create(&cluster.GatewayFile{ID: path + ".json", Data: account}),
			store.GatewayFiles.Create(&cluster.GatewayFile{ID: path + ".key", Data: pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})}))
	}

	v, _ := convertedGateway(t, `,"Directory":"https://ca.test/dir","Email":"ops@a.test"`, files...)
	file := store.GatewayFiles.Get(v, certstatus.AccountKey(certstatus.AuthorityID("https://ca.test/dir")))
	if file == nil {
		t.Fatal("no account is stored")
	}

	var got certstatus.Account
	if err := json.Unmarshal(file.Data, &got); err != nil || got.URL != "https://ca.test/ops" || string(got.Key) != string(der) {
		t.Errorf("the account is %s, %v", got.URL, err)
	}
}
