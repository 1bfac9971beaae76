//go:build root

package services

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestSecrets tests secrets from a plugin on the manager, and secrets as environment variables.
// Both can be rotated, and neither appears in the worker's API or on its disk.
func TestSecrets(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Load("busybox", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	one, two := filepath.Join(t.TempDir(), "one"), filepath.Join(t.TempDir(), "two")
	fleet.WriteFile(t, one, "swarm-one-xyzzy\n")
	fleet.WriteFile(t, two, "swarm-two-xyzzy\n")
	f.Do("m1", "secret create one", one)
	f.Do("m1", "secret create two", two)
	f.Do("m1", "secret create --driver vault --label path=db kept")
	f.Do("m1", "network create --driver overlay meadow")
	f.Do("m1", "service create --detach --name app --constraint node.role==worker --secret source=one,target=pw --secret source=kept,target=db",
		"--label", "skep.secret.env=PW=pw,DB=db", "--network", "name=meadow,driver-opt=com.docker.network.endpoint.ifname=bee0",
		"--oom-score-adj", "77", "--container-label", "at={{.Task.Slot}}", "--container-label", "skep.labels.templates=true",
		"--stop-signal", "SIGKILL", "busybox", "sleep", "1000000")
	f.Eventually("it waits for the plugin", func() string {
		if out := f.Do("m1", "service ps --no-trunc app"); !strings.Contains(out, `plugin "vault" not found`) {
			return out
		}
		return ""
	})
	vault := plugintest.NewSecrets(t, filepath.Join(f.Root, "plugin"), "vault") // machines have a /run of their own
	vault.Set("kept", "vault-one-xyzzy", false)
	if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "m1", "mkdir -p /etc/docker/plugins && echo unix://"+vault.Socket+" > /etc/docker/plugins/vault.spec"); r.Exit != 0 {
		t.Fatal(r.Err)
	}
	// says waits until cmd prints want in the service's only running task.
	says := func(cmd, want string) {
		t.Helper()
		f.Eventually(cmd+" says "+want, func() string {
			r := f.Try("w1", "exec "+f.Container(f.Running("m1", "app", 1)[0])+" sh -c", cmd)
			if strings.TrimSpace(r.Out) == want {
				return ""
			}
			return r.Out + r.Err
		})
	}
	says("echo $PW $DB $(cat /run/secrets/pw /run/secrets/db)", "swarm-one-xyzzy vault-one-xyzzy swarm-one-xyzzy vault-one-xyzzy")
	says("ls /sys/class/net | grep -c bee0; cat /proc/1/oom_score_adj", "1\n77")
	if got := f.Do("w1", "inspect --format", `{{.Config.Labels.at}}`, f.Container(f.Running("m1", "app", 1)[0])); got != "1" {
		t.Errorf("the label is %q", got)
	}
	asked := vault.Asked()
	if len(asked) == 0 || asked[0]["SecretName"] != "kept" || asked[0]["ServiceName"] != "app" || asked[0]["TaskImage"] == nil {
		t.Errorf("the plugin was asked %v", asked)
	}
	checkNotExposed(f, "xyzzy")

	f.Do("m1", "service update --detach --secret-rm one --secret-add source=two,target=pw app")
	says("echo $PW $DB", "swarm-two-xyzzy vault-one-xyzzy")
	vault.Set("kept", "vault-two-xyzzy", true)
	f.Do("m1", "service update --detach --force app")
	says("echo $PW $DB", "swarm-two-xyzzy vault-two-xyzzy")
	f.Do("m1", "service update --detach --label-add skep.secret.env=ONLY=pw app")
	says("echo $ONLY$DB", "swarm-two-xyzzy")
	checkNotExposed(f, "xyzzy")
}

// checkNotExposed checks that word appears neither in the inspect output of the worker's containers
// nor on its disk.
func checkNotExposed(f *fleet.Fleet, word string) {
	f.T.Helper()
	for id := range strings.FieldsSeq(f.Do("w1", "ps -aq")) {
		if out := f.Do("w1", "inspect "+id); strings.Contains(out, word) {
			f.T.Errorf("inspect shows it:\n%s", out)
		}
	}
	err := filepath.WalkDir(filepath.Join(f.Root, "w1"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil // it was just removed
		}
		if raw, err := os.ReadFile(path); err == nil && bytes.Contains(raw, []byte(word)) {
			f.T.Errorf("%s holds it", path)
		}
		return nil
	})
	if err != nil {
		f.T.Error(err)
	}
}
