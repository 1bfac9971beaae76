package hosts

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

// externalCA is a real cfssl server with its own root certificate.
type externalCA struct {
	f    *fleet
	dir  string
	cert string // path of the root certificate
	url  string
}

const cfsslConfig = `{"signing": {
	"default": {"expiry": "8760h", "usages": ["signing", "key encipherment", "server auth", "client auth"]},
	"profiles": {"CA": {"expiry": "43800h", "usages": ["cert sign", "crl sign"], "ca_constraint": {"is_ca": true}}}}}`

// newExternalCA creates the root and starts cfssl on a machine. cfssl accepts only client
// certificates issued by the swarm's current root or by its own.
func newExternalCA(f *fleet, machine string) *externalCA {
	f.t.Helper()
	o := &externalCA{f: f, dir: f.t.TempDir(), url: fmt.Sprintf("https://%s:8888/api/v1/cfssl/sign", f.ip(machine))}
	o.write("config.json", cfsslConfig)
	o.write("csr.json", `{"CN": "outside", "key": {"algo": "ecdsa", "size": 256}}`)
	o.generate("ca", "-initca", "csr.json")
	o.generate("server", "-ca=ca.pem", "-ca-key=ca-key.pem", "-config=config.json", "-hostname="+f.ip(machine), "csr.json")
	o.cert = filepath.Join(o.dir, "ca.pem")
	own, err := os.ReadFile(o.cert)
	if err != nil {
		f.t.Fatal(err)
	}
	o.write("known.pem", f.do(machine, "swarm ca")+"\n"+string(own))
	serve := exec.Command(skepBin(), "machine", "ssh", machine, "sh", "-c", "cd "+o.dir+" && exec "+built("cfssl")+
		" serve -address=0.0.0.0 -port=8888 -ca=ca.pem -ca-key=ca-key.pem -config=config.json -tls-cert=server.pem -tls-key=server-key.pem -mutual-tls-ca=known.pem")
	serve.Env = append(os.Environ(), "SKEP_MACHINES="+f.root)
	log, err := os.Create(filepath.Join(o.dir, "log"))
	if err != nil {
		f.t.Fatal(err)
	}
	serve.Stdout, serve.Stderr = log, log
	if err := serve.Start(); err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() {
		_ = serve.Process.Kill() // cfssl itself ends with the machine
		_ = serve.Wait()
		if b, _ := os.ReadFile(log.Name()); f.t.Failed() {
			f.t.Logf("--- cfssl\n%s", b)
		}
		log.Close()
	})
	return o
}

func (o *externalCA) write(name, text string) {
	o.f.t.Helper()
	if err := os.WriteFile(filepath.Join(o.dir, name), []byte(text), 0o600); err != nil {
		o.f.t.Fatal(err)
	}
}

// generate creates a key and a certificate with cfssl.
func (o *externalCA) generate(name string, args ...string) {
	o.f.t.Helper()
	cmd := exec.Command(built("cfssl"), append([]string{"gencert"}, args...)...)
	cmd.Dir = o.dir
	b, err := cmd.Output()
	var made struct{ Cert, Key string }
	if err == nil {
		err = json.Unmarshal(b, &made)
	}
	if err != nil {
		o.f.t.Fatalf("cfssl gencert %v: %v\n%s", args, err, b)
	}
	o.write(name+".pem", made.Cert)
	o.write(name+"-key.pem", made.Key)
}

// TestExternalCA rotates a swarm's CA to a real cfssl server and back to an internal one.
func TestExternalCA(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	if _, err := os.Stat(built("cfssl")); err != nil {
		t.Fatalf("%v: run scripts/build-clients.sh first", err)
	}
	f := newFleet(t, "m1", "w1", "w2")
	f.cli = "docker"
	f.swarm([]string{"m1"}, []string{"w1"})
	o := newExternalCA(f, "m1")
	own := f.do("m1", "swarm ca")
	ready := func(n int) {
		t.Helper()
		f.eventually("all nodes are ready", func() string {
			return wants(n, strings.Count(f.try("m1", "node ls", "--format", "{{.Status}}").out, "Ready"), "nodes that are ready")
		})
	}

	ca := "swarm ca --rotate --quiet --ca-cert " + o.cert + " --external-ca protocol=cfssl,url="
	f.refused(1, "there must be at least one valid, reachable external CA corresponding to the desired CA certificate", "m1", ca+"https://127.0.0.1:9/")
	f.eventually("the nodes move to the external CA", func() string {
		r := f.try("m1", ca+o.url) // cfssl may be starting
		if r.exit != 0 {
			return r.err
		}
		return ""
	})
	b, err := os.ReadFile(o.cert)
	if err != nil {
		t.Fatal(err)
	}
	if got := f.do("m1", "swarm ca"); got != strings.TrimSpace(string(b)) {
		t.Errorf("the swarm's root is\n%s", got)
	}
	ready(2)
	f.do("w2", "swarm join --advertise-addr eth0 --token "+f.do("m1", "swarm join-token -q worker")+" "+f.ip("m1")+":2377")
	ready(3)

	f.do("m1", "swarm ca --rotate --quiet") // cfssl cross-signs the new root
	if now := f.do("m1", "swarm ca"); now == own || now == strings.TrimSpace(string(b)) {
		t.Errorf("the swarm's root is\n%s", now)
	}
	ready(3)
}

// TestTasksOutliveALock checks that a locked manager's tasks keep running, and are not replaced
// when it is unlocked.
func TestTasksOutliveALock(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1")
	f.cli = "docker"
	f.do("m1", "swarm init --advertise-addr eth0 --autolock")
	key := f.do("m1", "swarm unlock-key --quiet")
	f.do("m1", "service create --detach --name web --publish 8080:80 skep/whoami")
	before := f.running("m1", "web", 1)
	f.eventually("the service answers", func() string {
		if _, err := f.ask("tcp", "m1", 8080); err != nil {
			return err.Error()
		}
		return ""
	})
	f.inside("m1", "kill -KILL $(cat /run/skep.pid)")
	f.eventually("it is locked", func() string {
		if r := f.try("m1", "info --format {{.Swarm.LocalNodeState}}"); strings.TrimSpace(r.out) != "locked" {
			return r.out + r.err
		}
		return ""
	})
	if r := f.exec(nil, "curl", "-fsS", "--max-time", "5", "http://"+f.ip("m1")+":8080"); r.exit != 0 {
		t.Errorf("the service does not answer while its manager is locked: %s", r.err)
	}
	f.refused(1, "Swarm is encrypted and needs to be unlocked", "m1", "service ls")
	if err := f.call("m1", "POST", "/swarm/unlock", map[string]string{"UnlockKey": key}, nil); err != nil {
		t.Fatal(err)
	}
	if after := f.running("m1", "web", 1); after[0].id != before[0].id {
		t.Errorf("task %s runs in place of %s", after[0].id, before[0].id)
	}
}
