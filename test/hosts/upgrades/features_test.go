//go:build root

package upgrades

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// issuer serves the discovery document of an OpenID provider and returns its URL. It writes its certificate, which is
// also valid for own.example.test, to dir as own.pem and own.key.
func issuer(f *fleet.Fleet, dir string) string {
	f.T.Helper()
	addr, cert, key := f.OwnAddr("m1"), filepath.Join(dir, "own.pem"), filepath.Join(dir, "own.key")
	fleet.Output(f.T, dir, nil, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=own",
		"-addext", "subjectAltName=DNS:own.example.test,IP:"+addr, "-out", cert, "-keyout", key)
	l, err := net.Listen("tcp", addr+":0")
	if err != nil {
		f.T.Fatal(err)
	}
	url := "https://" + l.Addr().String()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"issuer":"%s","authorization_endpoint":"%[1]s/auth","token_endpoint":"%[1]s/token","jwks_uri":"%[1]s/keys"}`, url)
	})}
	go server.ServeTLS(l, cert, key)
	f.T.Cleanup(func() { server.Close() })
	return url
}

// The functions below record what testdata/stored/7109e26.sh has stored and inspect does not show. Each
// returns a check for after the upgrade.

// remember records the answers of m1 to GET requests. check compares them with those of the moment.
func remember(f *fleet.Fleet, paths ...string) (check func()) {
	f.T.Helper()
	get := func() map[string]any {
		all := map[string]any{}
		for _, path := range paths {
			var answer any
			if err := f.Call("m1", "GET", path, nil, &answer); err != nil {
				f.T.Fatal(err)
			}
			if list, isList := answer.([]any); isList {
				answer = slices.DeleteFunc(list, isMixedStack)
			}
			all[path] = answer
		}
		return all
	}
	before := get()
	return func() { checkUnchanged(f, before, get()) }
}

// rememberAccess covers grants with each kind of credential, and the audit log.
func rememberAccess(f *fleet.Fleet, dir string) (check func()) {
	unchanged := remember(f, "/skep/access")
	f.Prints("m1", "access log", "POST /skep/access/create")
	records := f.Do("m1", "access log")
	return func() {
		unchanged()
		now := f.Do("m2", "access log")
		for record := range strings.Lines(records) {
			if !strings.Contains(now, record) {
				f.T.Fatalf("the audit log has lost %s", record)
			}
		}
		operator, api := filepath.Join(dir, "operator"), f.IP("m2")+":2376"
		token, err := os.ReadFile(filepath.Join(operator, "token"))
		if err != nil {
			f.T.Fatal(err)
		}
		curl := func(args ...string) string {
			return f.Exec(nil, "curl", append([]string{"-sS", "--cacert", filepath.Join(operator, "ca.pem")}, args...)...).Out
		}
		services := "https://" + api + "/services"
		for credential, got := range map[string]string{
			"token":       curl("-H", "Authorization: Bearer "+strings.TrimSpace(string(token)), services),
			"certificate": curl("--cert", filepath.Join(operator, "cert.pem"), "--key", filepath.Join(operator, "key.pem"), services),
			"socket":      curl("--unix-socket", filepath.Join(f.Root, "m1", "read.sock"), "http://localhost/services"),
		} {
			if !strings.Contains(got, `"stack_one"`) || strings.Contains(got, `"full"`) {
				f.T.Errorf("the %s does not give the services of its stack alone: %.300s", credential, got)
			}
		}
		for password, want := range map[string]string{"the password": "303", "another one": "401"} {
			got := curl("-o", os.DevNull, "-w", "%{http_code}", "-H", "Origin: https://"+api, "-d", "name=oncall",
				"--data-urlencode", "password="+password, "https://"+api+"/ui/sign-in")
			if got != want {
				f.T.Errorf("signing in with %q: status %s, want %s", password, got, want)
			}
		}
	}
}

// rememberCertificates covers the certificates of the ACME CA, the local CA and a secret. The upgraded gateways must
// serve the same ones.
func rememberCertificates(f *fleet.Fleet, dir string, ca *testca.CA) (check func()) {
	own, err := os.ReadFile(filepath.Join(dir, "own.pem"))
	if err != nil {
		f.T.Fatal(err)
	}
	f.Prints("m1", "gateway ca", "BEGIN CERTIFICATE")
	root := f.Do("m1", "gateway ca")
	roots := ca.Issued.Clone()
	roots.AppendCertsFromPEM(append(own, root...))
	served := func(machine, name string) *x509.Certificate {
		return webclient.Served(f, machine, "https://"+name+".example.test/", roots, http.StatusOK).TLS.PeerCertificates[0]
	}
	before := map[string]*x509.Certificate{}
	for _, name := range []string{"ordered", "local", "own"} {
		before[name] = served("m1", name)
	}
	return func() {
		f.Do("m1", "gateway update") // replaces the gateways, and keeps the CA
		for name, was := range before {
			if !served("m3", name).Equal(was) {
				f.T.Errorf("%s.example.test has another certificate", name)
			}
		}
		if f.Do("m1", "gateway ca") != root {
			f.T.Error("the local CA has another root")
		}
	}
}

// rememberJobs covers schedules with their history, and hooks.
func rememberJobs(f *fleet.Fleet) (check func()) {
	unchanged := remember(f, "/skep/jobs/leap", "/skep/jobs/often")
	return func() {
		unchanged()
		checkLabel(f, "leap", "skep.timezone", "Europe/Berlin")
		f.Says("run by hand", "m2", "job history leap")
		f.Says("no migration", "m2", "service logs hook-sh-pre-update")
		f.Refused(1, "the pre-update command has failed", "m2", "service update --quiet --env-add A=c hook-sh")
		f.Do("m2", "service update --quiet --env-add A=c hook-true")

		lastRun := func() uint64 {
			var job struct{ Runs []struct{ Number uint64 } }
			if err := f.Call("m2", "GET", "/skep/jobs/often", nil, &job); err != nil || len(job.Runs) == 0 {
				f.T.Fatalf("%d runs, %v", len(job.Runs), err)
			}
			return job.Runs[0].Number
		}
		paused := lastRun()
		f.Do("m2", "job resume often")
		f.Eventually("the schedule goes on", func() string {
			if n := lastRun(); n <= paused {
				return fmt.Sprint("the last run is number ", n)
			}
			return ""
		})
		f.Do("m2", "job pause often")
	}
}
