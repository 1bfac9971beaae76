//go:build root

package engineapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// secrecy checks that only root can read keys, and that secrets appear in no API response or log.
func secrecy(f *fleet.Fleet) {
	const secret, password = "s3cr3t-v4lue-xyzzy", "p4ssw0rd-plugh"
	a := apiclient.NewRaw(f, "m1")
	code, raw := a.Send("POST", "/secrets/create", strings.NewReader(`{"Name":"sec","Data":"czNjcjN0LXY0bHVlLXh5enp5"}`))
	var made struct{ ID string }
	if json.Unmarshal(raw, &made); code != 201 {
		f.T.Fatal(code, string(raw))
	}
	auth := "eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InA0c3N3MHJkLXBsdWdoIn0=" // {"username":"u","password":"p4ssw0rd-plugh"}
	code, raw = a.Send("POST", "/services/create", strings.NewReader(`{"Name":"sec","TaskTemplate":{"ContainerSpec":{"Image":"skep/whoami",
		"Secrets":[{"SecretID":"`+made.ID+`","SecretName":"sec","File":{"Name":"f","Mode":292}}]},"Placement":{"Constraints":["node.hostname==w1"]}}}`), "X-Registry-Auth", auth)
	if code != 201 {
		f.T.Fatal(code, string(raw))
	}
	f.Running("m1", "sec", 1)
	for _, m := range []string{"m1", "w1"} {
		api := apiclient.NewRaw(f, m)
		paths := []string{"/containers/json?all=1", "/info", "/events?since=1&until=" + fmt.Sprint(time.Now().Unix()), "/volumes", "/images/json"}
		if m == "m1" {
			paths = append(paths, "/services", "/services/sec", "/services/sec?insertDefaults=1", "/tasks", "/secrets", "/secrets/sec", "/swarm", "/nodes",
				"/services/sec/logs?stdout=1&stderr=1")
		}
		_, list := api.Send("GET", "/containers/json?all=1", nil)
		var cs []struct{ ID string }
		if err := json.Unmarshal(list, &cs); err != nil {
			f.T.Fatal(err)
		}
		for _, c := range cs {
			paths = append(paths, "/containers/"+c.ID+"/json", "/containers/"+c.ID+"/logs?stdout=1&stderr=1")
		}
		for _, p := range paths {
			_, raw := api.Send("GET", p, nil)
			for _, s := range []string{secret, "czNjcjN0LXY0bHVlLXh5enp5", password, auth} {
				if bytes.Contains(raw, []byte(s)) {
					f.T.Errorf("%s%s shows %q", m, p, s)
				}
			}
			if bytes.Contains(raw, []byte("PRIVATE KEY")) {
				f.T.Errorf("%s%s shows a private key", m, p)
			}
		}
		log, _ := os.ReadFile(filepath.Join(f.Root, m, "daemon.log"))
		for _, s := range []string{secret, password, auth, "PRIVATE KEY", "SWMTKN-1-"} {
			if bytes.Contains(log, []byte(s)) {
				f.T.Errorf("%s's log holds %q", m, s)
			}
		}
		permissions(f, m, secret)
	}
	f.Do("m1", "service rm sec")
	f.Eventually("the secret is let go", func() string { return f.Try("m1", "secret rm sec").Err })
}

// permissions checks what other users of the host could read.
func permissions(f *fleet.Fleet, machine, secret string) {
	root := filepath.Join(f.Root, machine)
	if st, err := os.Stat(filepath.Join(root, "skep.sock")); err != nil || st.Mode().Perm() != 0o660 {
		f.T.Errorf("the socket: %v %v", st.Mode(), err)
	}
	for _, dir := range []string{"data/swarm", "data/agent", "data/network"} {
		filepath.WalkDir(filepath.Join(root, dir), func(p string, d fs.DirEntry, err error) error {
			if err != nil {
				f.T.Error(err)
				return nil
			}
			st, err := d.Info()
			if err == nil && p == filepath.Join(root, dir) && st.Mode().Perm() != 0o700 {
				f.T.Errorf("%s: %v", p, st.Mode())
			}
			if err == nil && !d.IsDir() && strings.Contains(p, "certificates") && st.Mode().Perm() != 0o600 {
				f.T.Errorf("%s: %v", p, st.Mode())
			}
			if raw, err := os.ReadFile(p); err == nil && !d.IsDir() {
				// Secrets are encrypted at rest on managers, and never written to a worker's disk.
				if bytes.Contains(raw, []byte(secret)) || bytes.Contains(raw, []byte("czNjcjN0LXY0bHVlLXh5enp5")) {
					f.T.Errorf("%s holds a secret in the clear", p)
				}
			}
			return nil
		})
	}
}
