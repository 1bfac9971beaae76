package atomicfile

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func validJSON(b []byte) error { return json.Unmarshal(b, new(map[string]string)) }

// TestDamagedRecordIsRestored covers a change of any single byte, truncation, removal and replacement by a
// directory.
func TestDamagedRecordIsRestored(t *testing.T) {
	checkRecovery(t, `{"name":"old"}`, `{"name":"web"}`, validJSON)
	block := func(b string) string { return string(pem.EncodeToMemory(&pem.Block{Type: "X", Bytes: []byte(b)})) }
	checkRecovery(t, block("old"), block("new"), func(b []byte) error {
		if p, rest := pem.Decode(b); p == nil || len(rest) > 0 {
			return errors.New("no PEM")
		}
		return nil
	})
}

// TestPEMRecordIsStrictPEM checks that nothing follows the PEM blocks, and that records of older versions,
// which have the checksum there, can still be read.
func TestPEMRecordIsStrictPEM(t *testing.T) {
	path := filepath.Join(t.TempDir(), "node.crt")
	text := pem.EncodeToMemory(&pem.Block{Type: "X", Bytes: []byte("x")})
	if err := Save(path, text); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(path)
	if p, rest := pem.Decode(raw); err != nil || p == nil || len(rest) > 0 {
		t.Errorf("data after the PEM block: %q, %v; want none", rest, err)
	}
	old := fmt.Appendf(bytes.Clone(text), "%s%08x\n", sumMark, crc32.Checksum(text, sumTable()))
	for _, was := range [][]byte{old, text} {
		if err := os.WriteFile(path, was, 0o600); err != nil {
			t.Fatal(err)
		}
		if b, damage, err := Load(path, func([]byte) error { return nil }); !bytes.Equal(b, text) || damage != nil || err != nil {
			t.Errorf("%q is read as %q, %v, %v", was, b, damage, err)
		}
	}
}

func checkRecovery(t *testing.T, old, text string, valid func([]byte) error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "record")
	save := func(b string) {
		t.Helper()
		if err := Save(path, []byte(b)); err != nil {
			t.Fatal(err)
		}
	}
	save(old)
	save(text)
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	check := func(what string, at int) {
		t.Helper()
		b, damage, err := Load(path, valid)
		if err != nil || string(b) != text || damage == nil {
			t.Fatalf("%s at %d: %q, %v, %v", what, at, b, damage, err)
		}
		if b, damage, err = Load(path, valid); err != nil || string(b) != text || damage != nil {
			t.Fatalf("%s at %d, mended: %q, %v, %v", what, at, b, damage, err)
		}
	}
	for i := range len(whole) - 1 { // the final newline is not significant
		b := append([]byte(nil), whole...)
		b[i] ^= 0x21
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		check("flipped", i)
	}
	for _, n := range []int64{0, 5} {
		if err := os.Truncate(path, n); err != nil {
			t.Fatal(err)
		}
		check("cut off", int(n))
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	check("removed", 0)
	if err := errors.Join(os.Remove(path), os.Mkdir(path, 0o700)); err != nil {
		t.Fatal(err)
	}
	check("a directory", 0)

	// Simulate an unwritable disk: the temporary file's path is blocked by a directory that cannot be
	// removed.
	if err := errors.Join(os.Remove(path), os.MkdirAll(filepath.Join(path+".new", "x"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if b, damage, err := Load(path, valid); err != nil || string(b) != text || damage == nil {
		t.Errorf("Load when the repair cannot be written: %q, %v, %v; want the content and a damage report", b, damage, err)
	}
	if err := os.RemoveAll(path + ".new"); err != nil {
		t.Fatal(err)
	}
	check("removed, then", 0)

	if err := Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Load(path, valid); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after its removal: %v", err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if b, damage, err := Load(path, valid); err != nil || damage != nil || string(b) != text {
		t.Errorf("Load without a checksum: %q, %v, %v; want the content", b, damage, err)
	}
}
