package restic

import (
	"crypto/ed25519"
	"encoding/pem"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestNoURLCanBecomeAnOptionOrAnotherBackend(t *testing.T) {
	key, err := ssh.MarshalPrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), "")
	if err != nil {
		t.Fatal(err)
	}
	for valid, urls := range map[bool][]string{
		true: {"/srv/backups/", "s3:https://s3.example.com/bucket/a/b", "s3:http://[::1]:8333/bucket",
			"sftp:ann@host:backups", "sftp://ann@host:2222//srv/backups"},
		false: {
			"sftp:-oProxyCommand=id@host:x", "sftp:-F@host:x", "sftp:ann@-J:x", "sftp://-F@host/x", "sftp://ann@-J/x", "sftp://ann@host:-1/x",
			"sftp://ann@%2dJ/x", "sftp:ann@host -J other:x", "sftp:ann@host:x\n", "sftp:ann@$(id):x", "sftp://ann:secret@host/x", "sftp:host:x",
			"s3:https://key:secret@host/bucket", "s3:https://host", "rclone:remote:x", "rest:http://host/x", "--repo=/x",
			"backups", "/srv/../etc", "/a\nb", "/", "",
		},
	} {
		for _, url := range urls {
			a := cluster.TargetAccess{URL: url}
			if strings.HasPrefix(url, "sftp:") {
				a.SSHKey = string(pem.EncodeToMemory(key))
			} else if strings.HasPrefix(url, "s3:") {
				a.AccessKey, a.SecretKey = "key", "secret"
			}
			if err := CheckAccess(&a); (err == nil) != valid {
				t.Errorf("%q: error %v, want valid=%v", url, err, valid)
			}
		}
	}
}
