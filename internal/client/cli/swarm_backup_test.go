package cli

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"
)

// TestBackupFile checks that a backup is written completely and only readable by its owner, or else the
// previous file is kept.
func TestBackupFile(t *testing.T) {
	//lint:ignore SA1019 users have such keys
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	half := false
	var restored []byte
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.56")
		switch {
		case strings.HasSuffix(r.URL.Path, "/swarm/backup"):
			io.WriteString(w, "all of it")
			if half {
				http.NewResponseController(w).Flush()
				panic(http.ErrAbortHandler)
			}
		case strings.HasSuffix(r.URL.Path, "/swarm/restore"):
			restored, _ = io.ReadAll(r.Body)
		}
	}))
	defer srv.Close()
	env := map[string]string{"DOCKER_HOST": "tcp://" + srv.Listener.Addr().String()}
	dir := t.TempDir()
	file, id := filepath.Join(dir, "b"), filepath.Join(dir, "key")
	if err := os.WriteFile(id, []byte(key.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := typed(t, "skep", env, "swarm", "backup", "-r", key.Recipient().String(), file); got.code != 0 {
		t.Fatalf("%+v", got)
	}
	first, err := os.ReadFile(file)
	if st, serr := os.Stat(file); err != nil || serr != nil || st.Mode().Perm() != 0o600 || bytes.Contains(first, []byte("all of it")) {
		t.Fatalf("%v %v %q", err, serr, first)
	}
	if got := typed(t, "skep", env, "swarm", "restore", "-i", id, file); got.code != 0 || string(restored) != "all of it" {
		t.Errorf("%+v; the daemon was sent %q", got, restored)
	}
	if got := typed(t, "skep", env, "swarm", "backup", "-r", key.Recipient().String(), "-"); got.code != 0 || !strings.HasPrefix(got.out, "age-encryption.org/") {
		t.Errorf("%+v", got)
	}

	half = true
	if got := typed(t, "skep", env, "swarm", "backup", "-r", key.Recipient().String(), file); got.code != 1 || !strings.Contains(got.err, "the backup is not whole") {
		t.Errorf("%+v", got)
	}
	after, err := os.ReadFile(file)
	if left, _ := filepath.Glob(filepath.Join(dir, ".*")); err != nil || !bytes.Equal(first, after) || len(left) > 0 {
		t.Errorf("an interrupted backup replaced the previous one, or left %v: %v", left, err)
	}

	for says, args := range map[string][]string{
		"is no public key of age":  {"swarm", "backup", "-r", "alice", file},
		"there is no terminal":     {"swarm", "backup", file},
		"cannot be used together":  {"swarm", "backup", "-r", "x", "--passphrase-file", id, file},
		"is encrypted for another": {"swarm", "restore", "--passphrase-file", id, file},
		"is no backup":             {"swarm", "restore", "-i", id, id},
		"no such file":             {"swarm", "restore", "-i", id, file + "x"},
		"requires 1 argument":      {"swarm", "backup"},
		"--wait goes with":         {"node", "update", "--wait", "n"},
	} {
		if got := typed(t, "skep", env, args...); got.code != 1 || !strings.Contains(got.err, says) {
			t.Errorf("%v: %+v, want %q", args, got, says)
		}
	}
	if got := typed(t, "docker", env, "swarm", "backup", file); !strings.Contains(got.err, "unknown command") {
		t.Errorf("invoked as docker: %+v, want unknown command", got)
	}
}

// TestKeysWithAPassphrase restores a backup with SSH and age keys that are encrypted with a passphrase.
func TestKeysWithAPassphrase(t *testing.T) {
	_, secret, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	block, err := ssh.MarshalPrivateKeyWithPassphrase(secret, "", []byte("word"))
	if err != nil {
		t.Fatal(err)
	}
	signer, err := ssh.NewSignerFromKey(secret)
	if err != nil {
		t.Fatal(err)
	}
	//lint:ignore SA1019 users have such keys
	own, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	word, err := age.NewScryptRecipient("word")
	if err != nil {
		t.Fatal(err)
	}
	word.SetWorkFactor(10)
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, word)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(w, own.String()+"\n"); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	host := daemonOf(t, map[string]string{"POST /swarm/backup": "all of it", "POST /swarm/restore": ""})
	env, dir := map[string]string{"DOCKER_HOST": host}, t.TempDir()
	file := func(name string, data []byte) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	right, wrong, backup := file("right", []byte("word\n")), file("wrong", []byte("other\n")), filepath.Join(dir, "backup")
	for recipient, key := range map[string]string{
		string(ssh.MarshalAuthorizedKey(signer.PublicKey())): file("ssh", pem.EncodeToMemory(block)),
		own.Recipient().String():                             file("age", sealed.Bytes()),
	} {
		if got := typed(t, "skep", env, "swarm", "backup", "-r", recipient, backup); got.code != 0 {
			t.Fatalf("%+v", got)
		}
		if got := typed(t, "skep", env, "swarm", "restore", "-i", key, "--passphrase-file", right, backup); got.code != 0 {
			t.Errorf("%s: %+v", key, got)
		}
		if got := typed(t, "skep", env, "swarm", "restore", "-i", key, "--passphrase-file", wrong, backup); !strings.Contains(got.err, "the passphrase of the key is wrong") {
			t.Errorf("%s: %+v", key, got)
		}
	}
	plain := file("plain", []byte(own.String()))
	if got := typed(t, "skep", env, "swarm", "restore", "-i", plain, "--passphrase-file", right, backup); !strings.Contains(got.err, "has no passphrase") {
		t.Errorf("%+v", got)
	}
}

func TestDoctorsExitCode(t *testing.T) {
	for level, code := range map[string]int{"ok": 0, "warning": 0, "error": 1} {
		host := daemonOf(t, map[string]string{"GET /doctor": `[{"About":"disk","Level":"` + level + `","Text":"x","Do":"sweep"}]`})
		got := typed(t, "skep", map[string]string{"DOCKER_HOST": host}, "doctor")
		if got.code != code || !strings.Contains(got.out, "disk") || !strings.Contains(got.out, "→ sweep") {
			t.Errorf("%s: %+v", level, got)
		}
	}
	if got := typed(t, "skep", map[string]string{"DOCKER_HOST": "unix:///none.sock"}, "doctor"); got.code != 1 || !strings.Contains(got.err, "failed to connect to the docker API at unix:///none.sock") {
		t.Errorf("without a daemon: %+v", got)
	}
}
