package hosts

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

// issuer serves the discovery document of an OpenID provider and returns its URL. It writes its certificate, which is
// also valid for own.example.test, to dir as own.pem and own.key.
func (f *fleet) issuer(dir string) string {
	f.t.Helper()
	addr, cert, key := f.ownAddr("m1"), filepath.Join(dir, "own.pem"), filepath.Join(dir, "own.key")
	output(f.t, dir, nil, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=own",
		"-addext", "subjectAltName=DNS:own.example.test,IP:"+addr, "-out", cert, "-keyout", key)
	l, err := net.Listen("tcp", addr+":0")
	if err != nil {
		f.t.Fatal(err)
	}
	url := "https://" + l.Addr().String()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"issuer":"%s","authorization_endpoint":"%[1]s/auth","token_endpoint":"%[1]s/token","jwks_uri":"%[1]s/keys"}`, url)
	})}
	go server.ServeTLS(l, cert, key)
	f.t.Cleanup(func() { server.Close() })
	return url
}

// The functions below record what testdata/stored/7109e26.sh has stored and inspect does not show. Each
// returns a check for after the upgrade.

// remember records the answers of m1 to GET requests. check compares them with those of the moment.
func (f *fleet) remember(paths ...string) (check func()) {
	f.t.Helper()
	get := func() map[string]any {
		all := map[string]any{}
		for _, path := range paths {
			var answer any
			if err := f.call("m1", "GET", path, nil, &answer); err != nil {
				f.t.Fatal(err)
			}
			all[path] = answer
		}
		return all
	}
	before := get()
	return func() { f.checkUnchanged(before, get()) }
}

// rememberAccess covers grants with each kind of credential, and the audit log.
func (f *fleet) rememberAccess(dir string) (check func()) {
	unchanged := f.remember("/skep/access")
	f.prints("m1", "access log", "POST /skep/access/create")
	records := f.do("m1", "access log")
	return func() {
		unchanged()
		now := f.do("m2", "access log")
		for record := range strings.Lines(records) {
			if !strings.Contains(now, record) {
				f.t.Fatalf("the audit log has lost %s", record)
			}
		}
		operator, api := filepath.Join(dir, "operator"), f.ip("m2")+":2376"
		token, err := os.ReadFile(filepath.Join(operator, "token"))
		if err != nil {
			f.t.Fatal(err)
		}
		curl := func(args ...string) string {
			return f.exec(nil, "curl", append([]string{"-sS", "--cacert", filepath.Join(operator, "ca.pem")}, args...)...).out
		}
		services := "https://" + api + "/services"
		for credential, got := range map[string]string{
			"token":       curl("-H", "Authorization: Bearer "+strings.TrimSpace(string(token)), services),
			"certificate": curl("--cert", filepath.Join(operator, "cert.pem"), "--key", filepath.Join(operator, "key.pem"), services),
			"socket":      curl("--unix-socket", filepath.Join(f.root, "m1", "read.sock"), "http://localhost/services"),
		} {
			if !strings.Contains(got, `"stack_one"`) || strings.Contains(got, `"full"`) {
				f.t.Errorf("the %s does not give the services of its stack alone: %.300s", credential, got)
			}
		}
		for password, want := range map[string]string{"the password": "303", "another one": "401"} {
			got := curl("-o", os.DevNull, "-w", "%{http_code}", "-H", "Origin: https://"+api, "-d", "name=oncall",
				"--data-urlencode", "password="+password, "https://"+api+"/ui/sign-in")
			if got != want {
				f.t.Errorf("signing in with %q: status %s, want %s", password, got, want)
			}
		}
	}
}

// rememberCertificates covers the certificates of the ACME CA, the local CA and a secret. The upgraded gateways must
// serve the same ones.
func (f *fleet) rememberCertificates(dir string, ca *authority) (check func()) {
	own, err := os.ReadFile(filepath.Join(dir, "own.pem"))
	if err != nil {
		f.t.Fatal(err)
	}
	f.prints("m1", "gateway ca", "BEGIN CERTIFICATE")
	root := f.do("m1", "gateway ca")
	roots := ca.Issued.Clone()
	roots.AppendCertsFromPEM(append(own, root...))
	served := func(machine, name string) *x509.Certificate {
		return f.served(machine, "https://"+name+".example.test/", roots, http.StatusOK).TLS.PeerCertificates[0]
	}
	before := map[string]*x509.Certificate{}
	for _, name := range []string{"ordered", "local", "own"} {
		before[name] = served("m1", name)
	}
	return func() {
		f.do("m1", "gateway enable") // replaces the gateways, and keeps the CA
		for name, was := range before {
			if !served("m3", name).Equal(was) {
				f.t.Errorf("%s.example.test has another certificate", name)
			}
		}
		if f.do("m1", "gateway ca") != root {
			f.t.Error("the local CA has another root")
		}
	}
}

// rememberJobs covers schedules with their history, and hooks.
func (f *fleet) rememberJobs() (check func()) {
	unchanged := f.remember("/skep/jobs/leap", "/skep/jobs/often")
	return func() {
		unchanged()
		f.says("run by hand", "m2", "job history leap")
		f.says("no migration", "m2", "service logs hook-sh-pre-update")
		f.refused(1, "the pre-update command has failed", "m2", "service update --quiet --env-add A=c hook-sh")
		f.do("m2", "service update --quiet --env-add A=c hook-true")

		lastRun := func() uint64 {
			var job struct{ Runs []struct{ Number uint64 } }
			if err := f.call("m2", "GET", "/skep/jobs/often", nil, &job); err != nil || len(job.Runs) == 0 {
				f.t.Fatalf("%d runs, %v", len(job.Runs), err)
			}
			return job.Runs[0].Number
		}
		paused := lastRun()
		f.do("m2", "job resume often")
		f.eventually("the schedule goes on", func() string {
			if n := lastRun(); n <= paused {
				return fmt.Sprint("the last run is number ", n)
			}
			return ""
		})
		f.do("m2", "job pause often")
	}
}
