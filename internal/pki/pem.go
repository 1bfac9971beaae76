package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/pem"
	"errors"

	"github.com/skep-dev/skep/internal/pki/unlockkey"
)

// maxPEM limits the size of PEM data.
const maxPEM = 64 << 10

func certPEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func keyPEM(k crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// parseCerts returns the certificates in b, at least one.
func parseCerts(b []byte) (out []*x509.Certificate, err error) {
	if len(b) > maxPEM {
		return nil, errors.New("too long")
	}
	for block, rest := pem.Decode(b); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return nil, errors.New("no PEM certificate")
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	if len(out) == 0 {
		return nil, errors.New("no PEM certificate")
	}
	return out, nil
}

// typeSealed is the type of a PEM block whose content is the encrypted PEM block of a private key.
const typeSealed = "SEALED PRIVATE KEY"

var keyPurpose = []byte("node key")

// sealedPEM returns the key in PEM, encrypted with the unlock key if there is one.
func sealedPEM(k crypto.Signer, lock unlockkey.Key) ([]byte, error) {
	b, err := keyPEM(k)
	if err != nil || lock == nil {
		return b, err
	}
	if b, err = lock.Seal(b, keyPurpose); err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: typeSealed, Bytes: b}), nil
}

// keyFileContent is the content of a key file.
type keyFileContent struct {
	keys       []crypto.Signer
	locked     bool // some keys need another unlock key
	consistent bool // the unlock key encrypts all keys, or there is no unlock key and none is encrypted
}

// parseKeys returns the private keys in b that are not encrypted or can be decrypted with lock.
func parseKeys(b []byte, lock unlockkey.Key) (keyFileContent, error) {
	if len(b) > maxPEM {
		return keyFileContent{}, errors.New("too long")
	}
	f := keyFileContent{consistent: true}
	for block, rest := pem.Decode(b); block != nil; block, rest = pem.Decode(rest) {
		f.consistent = f.consistent && (block.Type == typeSealed) == (lock != nil)
		if block.Type == typeSealed {
			plain, err := lock.Open(block.Bytes, keyPurpose)
			if err != nil {
				f.locked, f.consistent = true, false
				continue
			}
			if block, _ = pem.Decode(plain); block == nil {
				return f, errors.New("nothing is sealed in it")
			}
		}
		k, err := parseKey(block)
		if err != nil {
			return f, err
		}
		if s, ok := k.(crypto.Signer); ok {
			f.keys = append(f.keys, s)
		}
	}
	if len(f.keys) == 0 && !f.locked {
		return f, errors.New("no PEM private key")
	}
	return f, nil
}

// parseKey parses a private key in our format or in that of common tools.
func parseKey(b *pem.Block) (any, error) {
	switch b.Type {
	case "PRIVATE KEY":
		return x509.ParsePKCS8PrivateKey(b.Bytes)
	case "EC PRIVATE KEY":
		return x509.ParseECPrivateKey(b.Bytes)
	case "RSA PRIVATE KEY":
		return x509.ParsePKCS1PrivateKey(b.Bytes)
	}
	return nil, nil // something else, such as the parameters of a curve
}

// of returns the key that belongs to cert. If it is missing but some keys are locked, it returns
// unlockkey.ErrLocked.
func (f keyFileContent) of(cert *x509.Certificate) (crypto.Signer, error) {
	for _, k := range f.keys {
		if pub, ok := k.Public().(interface{ Equal(crypto.PublicKey) bool }); ok && pub.Equal(cert.PublicKey) {
			return k, nil
		}
	}
	if f.locked {
		return nil, unlockkey.ErrLocked
	}
	return nil, errors.New("it is not the certificate's")
}

// parseCSR parses a certificate request for a P-256 key and checks its signature.
func parseCSR(b []byte) (*x509.CertificateRequest, error) {
	if len(b) > maxPEM {
		return nil, errors.New("too long")
	}
	block, _ := pem.Decode(b)
	if block == nil || block.Type != "CERTIFICATE REQUEST" {
		return nil, errors.New("no PEM certificate request")
	}
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, err
	}
	if pub, ok := csr.PublicKey.(*ecdsa.PublicKey); !ok || pub.Curve != elliptic.P256() {
		return nil, errors.New("its key is not of P-256")
	}
	return csr, csr.CheckSignature()
}
