package swarmcmd

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"golang.org/x/crypto/ssh"

	"github.com/skep-dev/skep/internal/client/cli/secretinput"
)

// readIdentity returns the private keys in a file of age or SSH. If they are encrypted, as by age -p or
// ssh-keygen, it calls ask for the passphrase; hasPassphrase reports that.
func readIdentity(path string, ask func() (string, error)) (keys []age.Identity, hasPassphrase bool, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, false, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, secretinput.MaxSize))
	if err != nil {
		return nil, false, err
	}
	missing := new(ssh.PassphraseMissingError)
	switch {
	case bytes.HasPrefix(b, []byte("-----BEGIN")):
		key, sshErr := agessh.ParseIdentity(b)
		if hasPassphrase = errors.As(sshErr, &missing); hasPassphrase {
			key, sshErr = openSSHKey(b, ask)
		}
		keys, err = []age.Identity{key}, sshErr
	case bytes.HasPrefix(b, []byte("age-encryption.org/")):
		hasPassphrase = true
		keys, err = openAgeKeys(b, ask)
	default:
		keys, err = age.ParseIdentities(bytes.NewReader(b))
	}
	if err != nil {
		return nil, hasPassphrase, fmt.Errorf("%s: %w", path, err)
	}
	return keys, hasPassphrase, nil
}

var errPassphrase = errors.New("the passphrase of the key is wrong")

func openSSHKey(pem []byte, ask func() (string, error)) (age.Identity, error) {
	word, err := ask()
	if err != nil {
		return nil, err
	}
	raw, err := ssh.ParseRawPrivateKeyWithPassphrase(pem, []byte(word))
	switch key := raw.(type) {
	case *ed25519.PrivateKey:
		return agessh.NewEd25519Identity(*key)
	case *rsa.PrivateKey:
		return agessh.NewRSAIdentity(key)
	}
	switch {
	case errors.Is(err, x509.IncorrectPasswordError):
		return nil, errPassphrase
	case err != nil:
		return nil, err
	}
	return nil, fmt.Errorf("an SSH key of the type %T decrypts no backup", raw)
}

func openAgeKeys(sealed []byte, ask func() (string, error)) ([]age.Identity, error) {
	word, err := ask()
	if err != nil {
		return nil, err
	}
	key, err := age.NewScryptIdentity(word)
	if err != nil {
		return nil, err
	}
	plain, err := age.Decrypt(bytes.NewReader(sealed), key)
	if noMatch := new(age.NoIdentityMatchError); errors.As(err, &noMatch) {
		return nil, errPassphrase
	}
	if err != nil {
		return nil, err
	}
	return age.ParseIdentities(plain)
}
