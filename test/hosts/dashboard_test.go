package hosts

import (
	"bufio"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestDashboard uses the web page in a browser: all screens and actions, by mouse and by keyboard,
// as large as a desk and as small as a phone, and while a node dies. The script says what it does.
func TestDashboard(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1", "w2")
	f.swarm([]string{"m1"}, []string{"w1", "w2"})
	f.load("busybox", "m1", "w1", "w2")
	for _, m := range []string{"m1", "w1", "w2"} {
		f.do(m, "tag busybox localhost:5999/busybox") // a registry that refuses at once
	}
	for _, line := range []string{
		"--name talk --replicas 2 --env COLOUR=green --publish 8080:80 busybox", // its shell is the command below
		"--name everywhere --mode global busybox",
		"--name stuck --constraint node.labels.disk==ssd busybox",
	} {
		f.do("m1", "service create -d -q --no-resolve-image --stop-grace-period 0s "+line, "sh", "-c", "n=0; while :; do n=$((n+1)); echo line $n; sleep 1; done")
	}
	f.do("m1", "service create -d -q --no-resolve-image --stop-grace-period 0s --name ledger --constraint node.hostname==w1 "+
		"--mount src=ledger_of_all_orders_and_invoices_since_the_shop_was_opened,dst=/data busybox sh -c",
		"head -c 2097152 /dev/urandom >/data/orders; exec sleep 1000")
	f.running("m1", "ledger", 1)
	f.running("m1", "talk", 2)
	f.running("m1", "everywhere", 3)
	f.do("m1", "run -d --name plain busybox sh -c", "echo '<b>not bold</b>'; exec sleep 1000")
	motto := filepath.Join(t.TempDir(), "motto")
	writeFile(t, motto, "busy as a bee")
	f.do("m1", "secret create motto "+motto)
	f.do("m1", "config create motto "+motto)
	socket := "unix://" + filepath.Join(f.root, "m1", "skep.sock")
	f.browse("dashboard.js", "PAGE="+f.dashboard("DOCKER_HOST="+socket))

	// Through ssh://. The script does what ssh would have the other host do.
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\nexec "+skepBin()+" -H "+socket+" system dial-stdio\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	link := f.dashboard("DOCKER_HOST=ssh://m1", "PATH="+dir+":"+os.Getenv("PATH"))
	if r := f.exec(nil, "curl", "-sSL", "--cookie", "", link); !strings.Contains(r.out, "everywhere") {
		t.Errorf("through ssh: %s%s", r.out, r.err)
	}
	browseUpkeep(f, socket)
}

// browseUpkeep gives the swarm a gateway, backups, alerts and a limited client, and uses their pages.
func browseUpkeep(f *fleet, socket string) {
	const stack, domain = "the-corner-shop", ".a-rather-long-name-for-a-corner-shop.example.com"
	dir, ca, in := f.t.TempDir(), f.newAuthority("m1", 0), f.newInbox("m1")
	dns, env, reader := filepath.Join(dir, "dns"), filepath.Join(dir, "env"), filepath.Join(f.root, "m1", "reader.sock")
	m1 := netip.MustParseAddr(f.ip("m1"))
	ca.names.Store("late"+domain, func() netip.Addr {
		if _, err := os.Stat(dns); err != nil {
			return netip.Addr{}
		}
		return m1
	})
	f.do("m1", "swarm update --alert-after 5s")
	f.do("m1", "alert add --no-test on-call "+in.url+"/works/hunter2")
	f.do("m1", "alert add --no-test --stack "+stack+" --logs broken "+in.url+"/fails/hunter2")
	f.do("m1", "access socket --role read --stack "+stack+" "+reader)
	f.do("m1", "gateway enable "+ca.flags)
	f.addShare("m1")
	writeFile(f.t, env, "WORD=swordfish")
	f.do("m1", "stack deploy --detach --resolve-image never --env-file "+env+" -c testdata/dashboard/upkeep.yaml "+stack)
	f.do("m1", "service create -d -q --no-resolve-image --name neighbour --host neighbour.example.com --constraint node.labels.none==1 busybox")
	for path, status := range map[string]int{"/": 200, "/missing": 404, "/cgi-bin/fail": 500} {
		f.served("m1", "https://www"+domain+path, ca.Issued, status)
	}
	f.running("m1", stack+"_orders", 1)
	f.browse("upkeep.js", "PAGE="+f.dashboard("DOCKER_HOST="+socket), "READER="+f.dashboard("DOCKER_HOST=unix://"+reader), "DNS="+dns)
}

// TestDashboardSignIn signs in to the page that managers serve: by password, by token and through an OpenID provider.
func TestDashboardSignIn(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2")
	f.swarm([]string{"m1", "m2"}, nil)
	for _, stack := range []string{"shop", "bank"} {
		f.do("m1", "service create -d -q --no-resolve-image --constraint node.labels.none==1 --name "+stack+"_web --label com.docker.stack.namespace="+stack+" skep/whoami")
	}
	f.do("m1", "dashboard enable")
	f.do("m1", "access create oncall --role operate --no-context")
	token := f.do("m1", "access create watch --role read --no-context -q")
	var host string // this machine's address in the network of the fleet
	for _, m := range []string{"m1", "m2"} {
		f.eventually(m+" serves the page", func() string {
			c, err := net.Dial("tcp", f.ip(m)+":2376")
			if err != nil {
				return err.Error()
			}
			defer c.Close()
			host, _, _ = net.SplitHostPort(c.LocalAddr().String())
			return ""
		})
	}
	// The commands go to m2, because the browser uses it next: it has applied a change when it answers.
	f.browse("signin.js", "MANAGERS="+f.ip("m1")+" "+f.ip("m2"), "TOKEN="+token, "HOST="+host, "TLS="+f.providerCertificate(host),
		"DOCKER_HOST=unix://"+filepath.Join(f.root, "m2", "skep.sock"))
	f.eventually("the audit log has the users and their address", func() string {
		log := f.do("m1", "access log")
		for _, want := range []string{
			`m1 HOST:\d+ POST /ui/sign-in \(oncall\): 401 the name or the password is wrong`, `m1 oncall from HOST:\d+ POST /ui/sign-in \(oncall\): 303`,
			`m2 developer \(shop-team\) from HOST POST /services/\w+/update.*: 200`, `403 visitor is in no group`,
		} {
			if !regexp.MustCompile(strings.ReplaceAll(want, "HOST", host)).MatchString(log) {
				return want + " is not in\n" + log
			}
		}
		return ""
	})
}

// providerCertificate returns a directory with the certificate and key for testdata/dashboard/provider.js.
func (f *fleet) providerCertificate(addr string) string {
	dir := f.t.TempDir()
	if r := f.exec(nil, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=provider", "-addext", "subjectAltName=IP:"+addr,
		"-out", filepath.Join(dir, "cert.pem"), "-keyout", filepath.Join(dir, "key.pem")); r.exit != 0 {
		f.t.Fatal(r.err)
	}
	return dir
}

// dashboard runs `skep dashboard` until the test ends, and returns its link.
func (f *fleet) dashboard(env ...string) string {
	f.t.Helper()
	cmd := exec.Command(skepBin(), "dashboard", "--no-browser")
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait() // the signal is its exit code
	})
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if link := regexp.MustCompile(`http://127\.0\.0\.1:\S+`).FindString(lines.Text()); link != "" {
			return link
		}
	}
	f.t.Fatal("skep dashboard printed no link")
	return ""
}
