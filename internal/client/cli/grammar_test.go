package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

const rpcError = "rpc error: code = Unknown desc = "

// echoingDaemon answers some reads. It refuses all other requests with an error that has their path and body.
func echoingDaemon(t *testing.T) map[string]string {
	t.Helper()
	answers := map[string]string{
		"info": `{"ID":"x","Swarm":{"LocalNodeState":"inactive"}}`, "skep/gateway": `{}`,
		"skep/jobs": `[{"Name":"report"}]`, "skep/alert-receivers": `[{"Name":"phone"}]`,
		"skep/backup-targets": `[{"Name":"nas","MinKeep":"daily=7"}]`,
		"skep/access":         `{"Remote":{"OIDC":{"Issuer":"https://id.test","ClientID":"a","Scopes":["x"],"GroupsClaim":"roles"}}}`,
		"services/web":        `{"ID":"web","Spec":{"Labels":{"skep.http.host":"a.test"},"TaskTemplate":{"ContainerSpec":{}}}}`,
	}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.56")
		w.Header().Set("Content-Type", "application/json")
		path := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/v1.56"), "/")
		if answer, ok := answers[path]; ok && r.Method == "GET" || path == "_ping" {
			io.WriteString(w, answer)
			return
		}
		body, _ := io.ReadAll(r.Body)
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, `{"message":%q}`, rpcError+path+" "+string(body))
	}))
	t.Cleanup(srv.Close)
	return map[string]string{"DOCKER_HOST": "tcp://" + srv.Listener.Addr().String()}
}

func TestFlagsReachTheDaemon(t *testing.T) {
	env := echoingDaemon(t)
	t.Chdir(t.TempDir())
	if err := os.WriteFile("file", []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct{ line, sent string }{
		{"alert receiver add --every 1d phone https://a.test", "86400000000000"},
		{"alert receiver rm phone", "receivers/phone"},
		{"access socket --socket-group ops --role read /a", `"Group":"ops"`},
		{"access oidc enable --ca-cert file --issuer i --client-id c", `["email","profile"],"GroupsClaim":"groups","CA":"content"`},
		{"access oidc disable", "Remove"},
		{"backup target add --passphrase-file file other /a", `"Passphrase":"content"`},
		{"backup target update --take-over nas", `"TakeOver":true`},
		{"backup target update --new-passphrase-file file nas", `"NewPassphrase":"content"`},
		{"swarm restore --drill --wait-nodes 1 --target /a --passphrase-file file --advertise-addr eth0", "eth0"},
		{"service create --restart-window 2d --http-host A.test --no-resolve-image app", `"skep.http.host":"a.test"`},
		{"service create --host db:192.0.2.1 --no-resolve-image app", `"Hosts":["192.0.2.1 db"]`},
		{"service update --http-host-add b.test --http-host-rm a.test web", `"skep.http.host":"b.test"`},
		{"service update --stop-grace-period 1d --fence 9s web", `"skep.fence":"9s"`},
	} {
		if got := typed(t, "skep", env, strings.Fields(c.line)...); !strings.Contains(got.err, c.sent) {
			t.Errorf("%s: %+v, want a request with %s", c.line, got, c.sent)
		}
	}
}

// TestSimilarCommandsAreNotConfused types what is meant for one command or flag at its neighbour.
func TestSimilarCommandsAreNotConfused(t *testing.T) {
	env := echoingDaemon(t)
	for line, want := range map[string]string{
		"service create --host a.test app":          "use --http-host\n",
		"service create --host a.test:8080 app":     "use --http-host\n",
		"service update --host-add a.test web":      "use --http-host-add\n",
		"service update --host-rm a.test web":       "use --http-host-rm\n",
		"backup target add nas /b":                  "skep backup target update",
		"backup restore --all /a":                   "unknown flag: --all",
		"access create --role read --host a.test b": "unknown flag: --host",
		"access oidc --remove":                      "unknown flag: --remove",
		"alert rm phone":                            "unknown command",
	} {
		if got := typed(t, "skep", env, strings.Fields(line)...); got.code == 0 || !strings.Contains(got.err, want) {
			t.Errorf("%s: %+v, want an error with %q", line, got, want)
		}
	}
}

func TestUpdatesAndLists(t *testing.T) {
	env := echoingDaemon(t)
	for line, want := range map[string]string{
		"gateway update --access-log":                       "the swarm has no gateway",
		"backup target update other /a":                     "there is no backup target other",
		"alert receiver update --stack= --logs=false phone": `"URL":null,"Secret":null,"CACert":null,"From":null,"Stacks":[],"To":null,"Logs":false`,
		"access oidc update --client-id b":                  `"https://id.test","ClientID":"b","ClientSecret":"","Scopes":["x"],"GroupsClaim":"roles"`,
		"service update --backup-freeze-timeout 5s web":     `{"skep.backup.freeze-timeout":"5s","skep.http.host"`,
		"swarm restore --drill file":                        "--drill needs --target",
		"job ls --format json":                              `{"Name":"report"`,
		"alert receiver ls --format json":                   `{"Name":"phone"`,
		"backup target ls --format json":                    `"Name":"nas"`,
		"job ls --format yaml":                              "neither table nor json",
	} {
		if got := typed(t, "skep", env, strings.Fields(line)...); !strings.Contains(got.out+got.err, want) {
			t.Errorf("%s: %+v, want %s", line, got, want)
		}
	}
}

func TestOnlyDockerShowsRPCErrors(t *testing.T) {
	info := daemonOf(t, map[string]string{"GET /info": `{"ID":"x","Swarm":{"LocalNodeState":"active","Error":"` + rpcError + `no leader"}}`})
	audit := daemonOf(t, map[string]string{"GET /skep/access/log": `{"Method":"POST","Status":400,"Error":"` + rpcError + `in use"}`})
	if got := typed(t, NameSkep, map[string]string{"DOCKER_HOST": audit}, "access", "log"); !strings.Contains(got.out, "400 in use") {
		t.Errorf("access log: %+v", got)
	}
	for line, env := range map[string]map[string]string{"secret rm a b": echoingDaemon(t), "info": {"DOCKER_HOST": info}} {
		for _, name := range []string{NameSkep, NameDocker} {
			if got := typed(t, name, env, strings.Fields(line)...); strings.Contains(got.out+got.err, "rpc error") != (name == NameDocker) {
				t.Errorf("%s %s: %+v", name, line, got)
			}
		}
	}
}
