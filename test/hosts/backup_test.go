package hosts

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestBackup loses the only manager with its disk and restores the swarm from a backup on a new
// host at the same address. The worker reconnects, and its container keeps running.
func TestBackup(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	dir := t.TempDir()
	file, word := filepath.Join(dir, "swarm.age"), filepath.Join(dir, "word")
	secret := filepath.Join(dir, "secret")
	for path, text := range map[string]string{word: "correct horse\n", secret: "s3cr3t-v4lue-xyzzy", word + ".wrong": "battery"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f.do("m1", "secret create key", secret)
	f.do("m1", "config create conf", secret)
	f.do("m1", "network create -d overlay --subnet 10.77.0.0/24 back")
	f.do("m1", "network create -d overlay --subnet 0.0.0.0/22 sized")
	subnet := []string{"network inspect --format", "{{(index .IPAM.Config 0).Subnet}}", "sized"}
	sized := f.do("m1", subnet[0], subnet[1:]...)
	f.do("m1", "node update --label-add disk=fast m1")
	f.do("m1", "service create -d --name web --network back --secret key --config conf --constraint node.hostname==w1 -p 8080:80 skep/whoami")
	f.do("m1", "service create -d --name on-fast --constraint node.labels.disk==fast skep/whoami")
	before := f.running("m1", "web", 1)[0]
	f.running("m1", "on-fast", 1)
	container := f.container(before)

	f.refused(1, "there is no terminal", "m1", "swarm backup "+file)
	f.refused(1, "not a swarm manager", "w1", "swarm backup --passphrase-file "+word+" "+file)
	f.do("m1", "swarm backup --passphrase-file "+word+" "+file)
	b, err := os.ReadFile(file)
	if err != nil || bytes.Contains(b, []byte("s3cr3t")) || bytes.Contains(b, []byte("PRIVATE KEY")) {
		t.Fatalf("the file shows what is in it: %v", err)
	}
	if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("who may read it: %v %v", st.Mode(), err)
	}
	f.refused(1, "already part of a swarm", "m1", "swarm restore --passphrase-file "+word+" "+file)

	f.checkRestore("m1")
	f.skep("machine", "rm", "-f", "m1")
	f.skep("machine", "create", "new") // gets the address that is free
	for name, b := range map[string][]byte{"cut": b[:len(b)-100], "changed": append(bytes.Clone(b[:len(b)-1]), b[len(b)-1]^1), "other": []byte("hello")} {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f.refused(1, "is no backup", "new", "swarm restore --passphrase-file "+word+" "+filepath.Join(dir, "other"))
	f.refused(1, "damaged", "new", "swarm restore --passphrase-file "+word+" "+filepath.Join(dir, "cut"))
	f.refused(1, "damaged", "new", "swarm restore --passphrase-file "+word+" "+filepath.Join(dir, "changed"))
	f.refused(1, "another passphrase", "new", "swarm restore --passphrase-file "+word+".wrong "+file)
	f.do("new", "swarm restore --advertise-addr eth0 --passphrase-file "+word+" "+file)

	f.eventually("the worker is back", func() string {
		out := f.do("new", "node ls --format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}")
		if strings.Contains(out, "w1 Ready") && strings.Contains(out, "new Ready Leader") && !strings.Contains(out, "m1") {
			return ""
		}
		return out
	})
	if after := f.running("new", "web", 1)[0]; after.id != before.id || f.container(after) != container {
		t.Errorf("the worker's task is %+v, before %+v", after, before)
	}
	if on := f.running("new", "on-fast", 1)[0]; on.node != "new" {
		t.Errorf("what ran on the lost manager runs on %s", on.node)
	}
	f.do("new", "service create -d --name reads --secret key --config conf --network back --constraint node.hostname==new skep/whoami")
	f.running("new", "reads", 1)
	if got := f.do("new", "network inspect --format", "{{(index .IPAM.Config 0).Subnet}}", "back"); got != "10.77.0.0/24" {
		t.Errorf("the network has the subnet %s", got)
	}
	if got := f.do("new", subnet[0], subnet[1:]...); got != sized || !strings.HasSuffix(got, ".0/22") {
		t.Errorf("the network of a requested size has the subnet %s, before %s", got, sized)
	}
}

// checkRestore restores a backup of manager on a spare host and checks that it has the same
// services, configs, secrets and networks.
func (f *fleet) checkRestore(manager string) {
	f.t.Helper()
	dir := f.t.TempDir()
	file, word := filepath.Join(dir, "swarm.age"), filepath.Join(dir, "word")
	if err := os.WriteFile(word, []byte("correct horse"), 0o600); err != nil {
		f.t.Fatal(err)
	}
	f.do(manager, "swarm backup --passphrase-file "+word+" "+file)
	f.skep("machine", "create", "spare")
	defer f.skep("machine", "rm", "-f", "spare")
	f.do("spare", "swarm restore --advertise-addr eth0 --passphrase-file "+word+" "+file)
	for _, list := range []string{"service ls", "config ls", "secret ls", "network ls --filter scope=swarm"} {
		was, is := f.do(manager, list, "--format", "{{.ID}} {{.Name}}"), f.do("spare", list, "--format", "{{.ID}} {{.Name}}")
		if was != is {
			f.t.Errorf("%s after a restore:\n%s\nbefore:\n%s", list, is, was)
		}
	}
}
