package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
)

// fullService has an entry for each flag --*-rm.
const fullService = `{"ID":"s1","Spec":{"Name":"web","Labels":{"tier":"front"},"TaskTemplate":{
	"Networks":[{"Target":"id-back"}],
	"Placement":{"Constraints":["node.role == worker"],"Preferences":[{"Spread":{"SpreadDescriptor":"node.labels.zone"}}]},
	"ContainerSpec":{
		"Labels":{"team":"shop"},"Env":["MODE=debug"],"Groups":["staff"],"Hosts":["192.0.2.1 db"],
		"Sysctls":{"net.core.somaxconn":"9"},"Ulimits":[{"Name":"nofile"}],
		"DNSConfig":{"Nameservers":["2001:db8::1"],"Search":["a.test"],"Options":["ndots:2"]},
		"Secrets":[{"SecretID":"secret0123456789abcdefghi","SecretName":"password","File":{}}],
		"Configs":[{"ConfigID":"config0123456789abcdefghi","ConfigName":"settings","File":{}}],
		"Mounts":[{"Type":"volume","Source":"rows","Target":"/data"},{"Type":"bind","Source":"/srv","Target":"/www"}]}}}}`

// updateFullService runs `service update` on fullService. sent is the spec of the update, or "" if there was none.
func updateFullService(t *testing.T, name, flags string) (got result, sent string) {
	t.Helper()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.52")
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.Method == http.MethodPost:
			body, _ := io.ReadAll(r.Body)
			sent = string(body)
			io.WriteString(w, "{}")
		case strings.Contains(r.URL.Path, "/networks/"):
			io.WriteString(w, `{"Id":"id-`+strings.TrimPrefix(path.Base(r.URL.Path), "id-")+`"}`)
		default:
			io.WriteString(w, fullService)
		}
	}))

	env := map[string]string{"DOCKER_HOST": "tcp://" + srv.Listener.Addr().String()}
	got = typed(t, name, env, strings.Fields("service update -d "+flags+" web")...)
	srv.Close()
	return got, sent
}

func TestRemovalsTakeEachFormOfAnEntry(t *testing.T) {
	_, unchanged := updateFullService(t, NameSkep, "")
	for flags, gone := range map[string]string{
		"--secret-rm password":                        "password",
		"--secret-rm secret0123456789abcdefghi":       "password",
		"--secret-rm secret012345":                    "password",
		"--config-rm settings":                        "settings",
		"--config-rm config0123456789abcdefghi":       "settings",
		"--network-rm back":                           "id-back",
		"--network-rm id-back":                        "id-back",
		"--mount-rm /data/":                           "rows",
		"--mount-rm rows":                             "rows",
		"--constraint-rm node.role==worker":           "worker",
		"--placement-pref-rm spread=node.labels.zone": "zone",
		"--group-rm staff":                            "staff",
		"--host-rm db":                                "192.0.2.1",
		"--host-rm db=192.0.2.1":                      "192.0.2.1",
		"--dns-rm 2001:DB8:0::1":                      "2001:db8::1",
		"--dns-search-rm A.test":                      "a.test",
		"--dns-option-rm ndots":                       "ndots",
		"--env-rm MODE":                               "MODE",
		"--env-rm MODE=debug":                         "MODE",
		"--label-rm tier=front":                       "tier",
		"--container-label-rm team=shop":              "team",
		"--sysctl-rm net.core.somaxconn=1":            "somaxconn",
		"--ulimit-rm nofile":                          "nofile",
	} {
		for _, name := range []string{NameSkep, NameDocker} {
			got, sent := updateFullService(t, name, flags)
			if got.code != 0 || got.err != "" {
				t.Errorf("%s %s: %+v", name, flags, got)
			}
			if !strings.Contains(unchanged, gone) || strings.Contains(sent, gone) {
				t.Errorf("%s %s has not removed %s: %s", name, flags, gone, sent)
			}
		}
	}
}

func TestRemovalsThatMatchNothingAreReported(t *testing.T) {
	for flags, fails := range map[string]bool{
		"--secret-rm other": true, "--secret-rm secret": true, "--config-rm other": true, "--network-rm front": true,
		"--mount-rm /other": true, "--mount-rm /srv": true, "--constraint-rm node.role==manager": true,
		"--group-rm other": true, "--host-rm db:192.0.2.2": true,

		"--env-rm OTHER": false, "--env-rm MODE=other": false, "--label-rm other": false, "--container-label-rm other": false,
		"--dns-rm 192.0.2.2": false, "--dns-search-rm b.test": false, "--dns-option-rm other": false,
		"--sysctl-rm other": false, "--ulimit-rm core": false, "--placement-pref-rm spread=node.id": false,
	} {
		got, sent := updateFullService(t, NameSkep, flags)
		if !strings.Contains(got.err, flags+": service web has no such ") {
			t.Errorf("skep %s is not reported: %+v", flags, got)
		}
		if (got.code != 0) != fails || (sent == "") != fails {
			t.Errorf("skep %s: exit code %d, sent %q", flags, got.code, sent)
		}

		if got, _ := updateFullService(t, NameDocker, flags); got.code != 0 || got.err != "" {
			t.Errorf("docker %s: %+v, want success as with Docker", flags, got)
		}
	}
}

func TestAnEntryIsSetByRemovingAndAddingIt(t *testing.T) {
	for flags, want := range map[string]string{
		"--host-rm cache --host-add cache:192.0.2.3":     "192.0.2.3 cache",
		"--network-rm front --network-add front":         "id-front",
		"--mount-rm /data --mount-add src=new,dst=/data": `"Source":"new"`,
		"--mount-rm rows --mount-add src=new,dst=/data":  `"Source":"new"`,
		"--mount-rm /new --mount-add src=new,dst=/new":   `"Source":"new"`,
		"--fence=": "tier", // it removes a label that the service does not have
	} {
		if got, sent := updateFullService(t, NameSkep, flags); got.err != "" || !strings.Contains(sent, want) {
			t.Errorf("%s: %+v, sent %s, want %s", flags, got, sent, want)
		}
	}
}
