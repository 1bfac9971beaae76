//go:build root

package nodes

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// externalCA is a real cfssl server with its own root certificate.
type externalCA struct {
	f    *fleet.Fleet
	dir  string
	cert string // path of the root certificate
	url  string
}

const cfsslConfig = `{"signing": {
	"default": {"expiry": "8760h", "usages": ["signing", "key encipherment", "server auth", "client auth"]},
	"profiles": {"CA": {"expiry": "43800h", "usages": ["cert sign", "crl sign"], "ca_constraint": {"is_ca": true}}}}}`

// newExternalCA creates the root and starts cfssl on a machine. cfssl accepts only client
// certificates issued by the swarm's current root or by its own.
func newExternalCA(f *fleet.Fleet, machine string) *externalCA {
	f.T.Helper()
	o := &externalCA{f: f, dir: f.T.TempDir(), url: fmt.Sprintf("https://%s:8888/api/v1/cfssl/sign", f.IP(machine))}
	o.write("config.json", cfsslConfig)
	o.write("csr.json", `{"CN": "outside", "key": {"algo": "ecdsa", "size": 256}}`)
	o.generate("ca", "-initca", "csr.json")
	o.generate("server", "-ca=ca.pem", "-ca-key=ca-key.pem", "-config=config.json", "-hostname="+f.IP(machine), "csr.json")
	o.cert = filepath.Join(o.dir, "ca.pem")
	own, err := os.ReadFile(o.cert)
	if err != nil {
		f.T.Fatal(err)
	}
	o.write("known.pem", f.Do(machine, "swarm ca")+"\n"+string(own))
	serve := exec.Command(fleet.SkepBin(), "machine", "ssh", machine, "sh", "-c", "cd "+o.dir+" && exec "+fleet.Built("cfssl")+
		" serve -address=0.0.0.0 -port=8888 -ca=ca.pem -ca-key=ca-key.pem -config=config.json -tls-cert=server.pem -tls-key=server-key.pem -mutual-tls-ca=known.pem")
	serve.Env = append(os.Environ(), "SKEP_MACHINES="+f.Root)
	log, err := os.Create(filepath.Join(o.dir, "log"))
	if err != nil {
		f.T.Fatal(err)
	}
	serve.Stdout, serve.Stderr = log, log
	if err := serve.Start(); err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() {
		_ = serve.Process.Kill() // cfssl itself ends with the machine
		_ = serve.Wait()
		if b, _ := os.ReadFile(log.Name()); f.T.Failed() {
			f.T.Logf("--- cfssl\n%s", b)
		}
		log.Close()
	})
	return o
}

func (o *externalCA) write(name, text string) {
	o.f.T.Helper()
	if err := os.WriteFile(filepath.Join(o.dir, name), []byte(text), 0o600); err != nil {
		o.f.T.Fatal(err)
	}
}

// generate creates a key and a certificate with cfssl.
func (o *externalCA) generate(name string, args ...string) {
	o.f.T.Helper()
	cmd := exec.Command(fleet.Built("cfssl"), append([]string{"gencert"}, args...)...)
	cmd.Dir = o.dir
	b, err := cmd.Output()
	var made struct{ Cert, Key string }
	if err == nil {
		err = json.Unmarshal(b, &made)
	}
	if err != nil {
		o.f.T.Fatalf("cfssl gencert %v: %v\n%s", args, err, b)
	}
	o.write(name+".pem", made.Cert)
	o.write(name+"-key.pem", made.Key)
}

// TestExternalCA rotates a swarm's CA to a real cfssl server and back to an internal one.
func TestExternalCA(t *testing.T) {
	fleet.Parallel(t)
	testenv.NeedRoot(t)
	if _, err := os.Stat(fleet.Built("cfssl")); err != nil {
		t.Fatalf("%v: `make test-hosts` prepares it", err)
	}
	f := fleet.New(t, "m1", "w1", "w2")
	f.CLI = "docker"
	f.Swarm([]string{"m1"}, []string{"w1"})
	o := newExternalCA(f, "m1")
	own := f.Do("m1", "swarm ca")
	ready := func(n int) {
		t.Helper()
		f.Eventually("all nodes are ready", func() string {
			return fleet.Wants(n, strings.Count(f.Try("m1", "node ls", "--format", "{{.Status}}").Out, "Ready"), "nodes that are ready")
		})
	}

	ca := "swarm ca --rotate --quiet --ca-cert " + o.cert + " --external-ca protocol=cfssl,url="
	f.Refused(1, "there must be at least one valid, reachable external CA corresponding to the desired CA certificate", "m1", ca+"https://127.0.0.1:9/")
	f.Eventually("the nodes move to the external CA", func() string {
		r := f.Try("m1", ca+o.url) // cfssl may be starting
		if r.Exit != 0 {
			return r.Err
		}
		return ""
	})
	b, err := os.ReadFile(o.cert)
	if err != nil {
		t.Fatal(err)
	}
	if got := f.Do("m1", "swarm ca"); got != strings.TrimSpace(string(b)) {
		t.Errorf("the swarm's root is\n%s", got)
	}
	ready(2)
	f.Do("w2", "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	ready(3)

	f.Do("m1", "swarm ca --rotate --quiet") // cfssl cross-signs the new root
	if now := f.Do("m1", "swarm ca"); now == own || now == strings.TrimSpace(string(b)) {
		t.Errorf("the swarm's root is\n%s", now)
	}
	ready(3)
}

// TestTasksOutliveALock checks that a locked manager's tasks keep running, and are not replaced
// when it is unlocked.
func TestTasksOutliveALock(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.CLI = "docker"
	f.Do("m1", "swarm init --advertise-addr eth0 --autolock")
	key := f.Do("m1", "swarm unlock-key --quiet")
	f.Do("m1", "service create --detach --name web --publish 8080:80 skep/whoami")
	before := f.Running("m1", "web", 1)
	f.Eventually("the service answers", func() string {
		if _, err := webclient.Ask(f, "tcp", "m1", 8080); err != nil {
			return err.Error()
		}
		return ""
	})
	f.Inside("m1", "kill -KILL $(cat /run/skep.pid)")
	f.Eventually("it is locked", func() string {
		if r := f.Try("m1", "info --format {{.Swarm.LocalNodeState}}"); strings.TrimSpace(r.Out) != "locked" {
			return r.Out + r.Err
		}
		return ""
	})
	if r := f.Exec(nil, "curl", "-fsS", "--max-time", "5", "http://"+f.IP("m1")+":8080"); r.Exit != 0 {
		t.Errorf("the service does not answer while its manager is locked: %s", r.Err)
	}
	f.Refused(1, "Swarm is encrypted and needs to be unlocked", "m1", "service ls")
	if err := f.Call("m1", "POST", "/swarm/unlock", map[string]string{"UnlockKey": key}, nil); err != nil {
		t.Fatal(err)
	}
	if after := f.Running("m1", "web", 1); after[0].ID != before[0].ID {
		t.Errorf("task %s runs in place of %s", after[0].ID, before[0].ID)
	}
}
