package git

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

// hostKeyKinds has the algorithms for each kind of host key, in OpenSSH's order.
var hostKeyKinds = [][]string{
	{ssh.KeyAlgoED25519},
	{ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521},
	{ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256},
}

func signer(seed []byte) ssh.Signer {
	s, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed)) // only fails for unknown types
	return s
}

// AuthorizedKey returns the public half of a deploy key, as authorized_keys has it.
func AuthorizedKey(seed []byte) string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(signer(seed).PublicKey())))
}

// Fingerprint returns the fingerprint of a host key, or "" if the key is not valid.
func Fingerprint(hostKey []byte) string {
	key, err := ssh.ParsePublicKey(hostKey)
	if err != nil {
		return ""
	}
	return ssh.FingerprintSHA256(key)
}

// ScanHostKey returns the server's key that has a fingerprint. If fingerprint is empty, it returns the preferred one.
func ScanHostKey(ctx context.Context, u URL, fingerprint string) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var others []string
	for _, algorithms := range hostKeyKinds {
		conn, err := Remote{URL: u}.dial(ctx)
		if err != nil {
			return nil, errs.Invalidf("the leader cannot reach the repository: %v", err)
		}
		offered := make(chan ssh.PublicKey, 1)
		_, _, _, _ = ssh.NewClientConn(conn, u.Server(), &ssh.ClientConfig{ // always fails
			HostKeyAlgorithms: algorithms,
			HostKeyCallback:   func(_ string, _ net.Addr, key ssh.PublicKey) error { offered <- key; return io.EOF },
		})
		if len(offered) == 0 {
			continue
		}
		key := <-offered
		if fingerprint == "" || fingerprint == ssh.FingerprintSHA256(key) {
			return key.Marshal(), nil
		}
		others = append(others, ssh.FingerprintSHA256(key))
	}
	if len(others) == 0 {
		return nil, errs.Invalidf("no SSH server answers at %s", u.Server())
	}
	return nil, errs.Invalidf("%s does not have the host key %.100s, but %s", u.Server(), fingerprint, strings.Join(others, " and "))
}

func (r Remote) openSSH(ctx context.Context) (exchange, error) {
	client, err := r.logIn(ctx)
	if err != nil {
		return exchange{}, err
	}
	session, err := client.NewSession()
	if err != nil {
		return exchange{}, err
	}
	stdin, inErr := session.StdinPipe()
	stdout, outErr := session.StdoutPipe()
	stderr, errErr := session.StderrPipe()
	if err := cmp.Or(inErr, outErr, errErr, session.Start("git-upload-pack '"+r.URL.Path+"'")); err != nil {
		return exchange{}, err
	}
	answer := bufio.NewReader(stdout)
	if _, err := answer.Peek(1); err != nil {
		text, _ := io.ReadAll(io.LimitReader(stderr, 1000))
		complaint := sanitize.Summary(string(text), 300)
		switch {
		case complaint == "" && !errors.As(session.Wait(), new(*ssh.ExitError)):
			return exchange{}, errors.New("the server has closed the connection")
		case outageMessage.MatchString(complaint):
			return exchange{}, fmt.Errorf("the server answers: %s", complaint)
		}
		return exchange{}, r.keyError("the server refuses; check the URL, and that the repository has the deploy key: " + complaint)
	}
	return overStream(answer, stdin), nil
}

// keyError returns the error for a refused deploy key. It is errdefs.ErrPermissionDenied only if the key can be added,
// since clients then wait for that.
func (r Remote) keyError(message string) error {
	switch host := r.URL.Host; {
	case host == "ssh.dev.azure.com" || strings.HasSuffix(host, ".visualstudio.com") || strings.Contains(r.URL.Path, "/_git/"):
		return errs.Invalidf("Azure DevOps accepts only RSA keys, and the deploy key is Ed25519: " +
			"use the repository's https:// URL and a personal access token (--token-file)")
	case host == "github.com" || host == "ssh.github.com":
		message += " (if its organization has disabled deploy keys, use the https:// URL and --token-file)"
	}
	return errs.Deniedf("%s", message)
}

// logIn connects with the deploy key, to a server that has the known host key.
func (r Remote) logIn(ctx context.Context) (*ssh.Client, error) {
	known, err := ssh.ParsePublicKey(r.Access.HostKey)
	if err != nil {
		return nil, fmt.Errorf("the host key of %s: %w", r.URL.Server(), err)
	}
	config := &ssh.ClientConfig{
		User: cmp.Or(r.URL.User, "git"), Auth: []ssh.AuthMethod{ssh.PublicKeys(signer(r.Access.DeployKey))},
		HostKeyAlgorithms: []string{known.Type()},
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			if bytes.Equal(key.Marshal(), r.Access.HostKey) {
				return nil
			}
			return fmt.Errorf("the server's host key changed to %s: if its operator confirms that, set it with --host-key", ssh.FingerprintSHA256(key))
		},
	}
	if known.Type() == ssh.KeyAlgoRSA {
		config.HostKeyAlgorithms = hostKeyKinds[len(hostKeyKinds)-1]
	}
	conn, err := r.dial(ctx)
	if err != nil {
		return nil, err
	}
	c, channels, requests, err := ssh.NewClientConn(conn, r.URL.Server(), config)
	if err != nil && strings.Contains(err.Error(), "unable to authenticate") { // the library has no type for it
		return nil, r.keyError("the server refuses the deploy key: add it to the repository")
	} else if err != nil {
		return nil, err
	}
	return ssh.NewClient(c, channels, requests), nil
}
