package hosts

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/hostinfo/plugins/plugintest"
)

// TestSecrets tests secrets from a plugin on the manager, and secrets as environment variables.
// Both can be rotated, and neither appears in the worker's API or on its disk.
func TestSecrets(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.load("busybox", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	one, two := filepath.Join(t.TempDir(), "one"), filepath.Join(t.TempDir(), "two")
	writeFile(t, one, "swarm-one-xyzzy\n")
	writeFile(t, two, "swarm-two-xyzzy\n")
	f.do("m1", "secret create one", one)
	f.do("m1", "secret create two", two)
	f.do("m1", "secret create --driver vault --label path=db kept")
	f.do("m1", "network create --driver overlay meadow")
	f.do("m1", "service create --detach --name app --constraint node.role==worker --secret source=one,target=pw --secret source=kept,target=db",
		"--label", "skep.secret.env=PW=pw,DB=db", "--network", "name=meadow,driver-opt=com.docker.network.endpoint.ifname=bee0",
		"--oom-score-adj", "77", "--container-label", "at={{.Task.Slot}}", "--container-label", "skep.labels.templates=true",
		"busybox", "sleep", "1000000")
	f.eventually("it waits for the plugin", func() string {
		if out := f.do("m1", "service ps --no-trunc app"); !strings.Contains(out, `plugin "vault" not found`) {
			return out
		}
		return ""
	})
	vault := plugintest.NewSecrets(t, filepath.Join(f.root, "plugin"), "vault") // machines have a /run of their own
	vault.Set("kept", "vault-one-xyzzy", false)
	if r := f.exec(nil, skepBin(), "machine", "ssh", "m1", "mkdir -p /etc/docker/plugins && echo unix://"+vault.Socket+" > /etc/docker/plugins/vault.spec"); r.exit != 0 {
		t.Fatal(r.err)
	}
	// says waits until cmd prints want in the service's only running task.
	says := func(cmd, want string) {
		t.Helper()
		f.eventually(cmd+" says "+want, func() string {
			r := f.try("w1", "exec "+f.container(f.running("m1", "app", 1)[0])+" sh -c", cmd)
			if strings.TrimSpace(r.out) == want {
				return ""
			}
			return r.out + r.err
		})
	}
	says("echo $PW $DB $(cat /run/secrets/pw /run/secrets/db)", "swarm-one-xyzzy vault-one-xyzzy swarm-one-xyzzy vault-one-xyzzy")
	says("ls /sys/class/net | grep -c bee0; cat /proc/1/oom_score_adj", "1\n77")
	if got := f.do("w1", "inspect --format", `{{.Config.Labels.at}}`, f.container(f.running("m1", "app", 1)[0])); got != "1" {
		t.Errorf("the label is %q", got)
	}
	asked := vault.Asked()
	if len(asked) == 0 || asked[0]["SecretName"] != "kept" || asked[0]["ServiceName"] != "app" || asked[0]["TaskImage"] == nil {
		t.Errorf("the plugin was asked %v", asked)
	}
	f.checkNotExposed("xyzzy")

	f.do("m1", "service update --detach --secret-rm one --secret-add source=two,target=pw app")
	says("echo $PW $DB", "swarm-two-xyzzy vault-one-xyzzy")
	vault.Set("kept", "vault-two-xyzzy", true)
	f.do("m1", "service update --detach --force app")
	says("echo $PW $DB", "swarm-two-xyzzy vault-two-xyzzy")
	f.do("m1", "service update --detach --label-add skep.secret.env=ONLY=pw app")
	says("echo $ONLY$DB", "swarm-two-xyzzy")
	f.checkNotExposed("xyzzy")
}

// checkNotExposed checks that word appears neither in the inspect output of the worker's containers
// nor on its disk.
func (f *fleet) checkNotExposed(word string) {
	f.t.Helper()
	for id := range strings.FieldsSeq(f.do("w1", "ps -aq")) {
		if out := f.do("w1", "inspect "+id); strings.Contains(out, word) {
			f.t.Errorf("inspect shows it:\n%s", out)
		}
	}
	err := filepath.WalkDir(filepath.Join(f.root, "w1"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil // it was just removed
		}
		if raw, err := os.ReadFile(path); err == nil && bytes.Contains(raw, []byte(word)) {
			f.t.Errorf("%s holds it", path)
		}
		return nil
	})
	if err != nil {
		f.t.Error(err)
	}
}
