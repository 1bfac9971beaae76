package pki

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// External is an external CA with the protocol of cfssl (POST /api/v1/cfssl/sign). The connection
// uses TLS: the CA needs a certificate from the root for which it signs, and the node shows its
// own.
type External struct {
	URL  string
	Root *Root // the root for which it signs, without a key
	As   *Identity
}

// Externals returns the external CAs that sign for root. as is the identity for connections to
// them.
func Externals(cas []*swarm.ExternalCA, root *Root, as *Identity) (out []*External) {
	for _, ca := range cas {
		if r, err := ParseRoot([]byte(ca.CACert), nil); err == nil && r.Digest() == root.Digest() {
			out = append(out, &External{URL: ca.URL, Root: root, As: as})
		}
	}
	return out
}

// First calls do for each CA until one succeeds, and returns the last error if none does.
func First(cas []*External, do func(*External) ([]byte, error)) (out []byte, err error) {
	err = errors.New("the swarm's root key is an external CA's, and none is configured (--external-ca)")
	for _, e := range cas {
		if out, err = do(e); err == nil {
			return out, nil
		}
	}
	return nil, err
}

// Limits of a request to an external CA.
const (
	externalWait = 5 * time.Second
	maxExternal  = 256 << 10 // bytes of its answer
	profileCA    = "CA"      // cfssl's profile for signing CAs
)

// CheckURL returns an error if s cannot be the URL of an external CA.
func CheckURL(s string) error {
	u, err := url.Parse(s)
	if err != nil || u.Scheme != "https" || u.Host == "" {
		return fmt.Errorf("external CA %q: its address must be an https:// URL", s)
	}
	return nil
}

// signRequest and signReply are defined by cfssl.
type signRequest struct {
	Hosts   []string     `json:"hosts,omitempty"`
	Request string       `json:"certificate_request"`
	Subject *signSubject `json:"subject,omitempty"`
	Profile string       `json:"profile,omitempty"`
}

type signSubject struct {
	CN    string
	Names []signName `json:"names,omitempty"`
}

type signName struct {
	O  string `json:",omitempty"`
	OU string `json:",omitempty"`
}

type signReply struct {
	Success bool `json:"success"`
	Result  struct {
		Certificate string `json:"certificate"`
	} `json:"result"`
	Errors []struct {
		Message string `json:"message"`
	} `json:"errors"`
}

// Issue requests a certificate for the key in csrPEM, as Root.Issue does. The CA decides about its
// validity.
func (e *External) Issue(ctx context.Context, csrPEM []byte, sub Subject) ([]byte, error) {
	ou := roleOU(sub.Role)
	cert, err := e.sign(ctx, signRequest{
		Hosts: []string{ou, sub.NodeID}, Request: string(csrPEM),
		Subject: &signSubject{CN: sub.NodeID, Names: []signName{{O: sub.ClusterID, OU: ou}}},
	})
	if err != nil {
		return nil, err
	}
	p, _, err := verify(cert, e.Root, time.Now())
	if err != nil {
		return nil, fmt.Errorf("external CA %s: its certificate is not of the swarm's root: %w", e.URL, err)
	}
	if p.NodeID != sub.NodeID || p.Role != sub.Role || p.ClusterID != sub.ClusterID {
		return nil, fmt.Errorf("external CA %s: the certificate is for another node, role or swarm than requested", e.URL)
	}
	return certPEM(cert[0].Raw), nil
}

// CrossSign requests a cross-signed certificate for next, which must have its key. See Root.CrossSign.
func (e *External) CrossSign(ctx context.Context, next *Root) ([]byte, error) {
	if next.key == nil {
		return nil, errors.New("rotating from one external CA to a different external CA is not supported")
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{RawSubject: next.cert.RawSubject}, next.key)
	if err != nil {
		return nil, err
	}
	csr := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	cert, err := e.sign(ctx, signRequest{Request: string(csr), Profile: profileCA})
	if err != nil {
		return nil, err
	}
	if !cert[0].IsCA || !bytes.Equal(cert[0].RawSubject, next.cert.RawSubject) || cert[0].CheckSignatureFrom(e.Root.cert) != nil {
		return nil, fmt.Errorf("external CA %s: its profile %q does not make certificates of CAs", e.URL, profileCA)
	}
	return certPEM(cert[0].Raw), nil
}

// Check returns an error if the CA cannot be reached or signs for another root.
func (e *External) Check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, externalWait)
	defer cancel()
	u, err := url.Parse(e.URL)
	if err != nil {
		return err
	}
	addr := u.Host
	if u.Port() == "" {
		addr += ":443"
	}
	c, err := (&tls.Dialer{Config: e.tls()}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("external CA %s: %w", e.URL, err)
	}
	return c.Close()
}

func (e *External) tls() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		RootCAs:    e.Root.pool,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return e.As.tlsCert(), nil
		},
	}
}

func (e *External) sign(ctx context.Context, in signRequest) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, externalWait)
	defer cancel()
	body, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.URL, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	client := http.Client{
		Transport:     &http.Transport{TLSClientConfig: e.tls(), DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("external CA: %w", err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxExternal))
	if err != nil {
		return nil, fmt.Errorf("external CA %s: %w", e.URL, err)
	}
	var out signReply
	if err := json.Unmarshal(b, &out); err != nil || !out.Success {
		reason := resp.Status
		for _, e := range out.Errors {
			reason += ": " + strings.TrimSpace(e.Message)
		}
		return nil, fmt.Errorf("external CA %s: it did not sign: %.500s", e.URL, reason)
	}
	certs, err := parseCerts([]byte(out.Result.Certificate))
	if err != nil {
		return nil, fmt.Errorf("external CA %s: its answer: %w", e.URL, err)
	}
	return certs, nil
}
