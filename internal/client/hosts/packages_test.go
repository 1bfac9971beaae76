package hosts

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"
)

// signedPackages writes a release with a .deb and an archive, and then replaces some of its files.
func signedPackages(t *testing.T, replace map[string][]byte) Packages {
	dir, sums := t.TempDir(), []byte{}
	files := map[string][]byte{"skep_1.4.0_amd64.deb": []byte("deb"), "skep_1.4.0_amd64.tar.gz": []byte("archive")}
	for name, content := range files {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(content), name)
	}
	signature, err := sshsig.Sign(bytes.NewReader(sums), signerOf(t, 1), sshsig.HashSHA512, sigNamespace)
	if err != nil {
		t.Fatal(err)
	}
	files[sumsFile], files[sumsFile+".sig"], files["key"] = sums, sshsig.Armor(signature), ssh.MarshalAuthorizedKey(signerOf(t, 1).PublicKey())
	for _, set := range []map[string][]byte{files, replace} {
		for name, content := range set {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	return Packages{From: dir, KeyFile: filepath.Join(dir, "key")}
}

func signerOf(t *testing.T, seed byte) ssh.Signer {
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}
	return signer
}

func TestOnlySignedPackagesAreInstalled(t *testing.T) {
	for want, replace := range map[string]map[string][]byte{
		"":                             nil,
		"it is made by the key":        {"key": ssh.MarshalAuthorizedKey(signerOf(t, 2).PublicKey())},
		"is not one of this":           {sumsFile: []byte("other")},
		"the checksum that was signed": {"skep_1.4.0_amd64.tar.gz": []byte("other")},
	} {
		if err := signedPackages(t, replace).Check(t.Context(), []*Login{{server("a", "10.0.0.1")}}); !fails(err, want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestAHostKeepsItsKindOfPackage(t *testing.T) {
	r, err := signedPackages(t, nil).openSigned(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ packager, installed, want string }{
		{"deb", "", "deb"}, {"rpm", "", "tar.gz"}, {"", "", "tar.gz"}, {"deb", "tar.gz", "tar.gz"}, {"deb", "deb", "deb"}, {"rpm", "rpm", ""},
	} {
		p, err := r.packageFor(t.Context(), &facts{arch: "amd64", packager: c.packager, installed: c.installed})
		if (err != nil) != (c.want == "") || err == nil && p.kind != c.want {
			t.Errorf("%+v: got %+v, %v", c, p, err)
		}
	}
}
