// Package certstatus defines the files of the gateways' storage that managers use too: the certificate of each host
// name, its state, and the root of the local authority.
package certstatus

import (
	"encoding/json"
	"time"
)

// Keys in the storage.
const (
	// Prefix begins the key of each Status.
	Prefix = "status/"
	// CertificatePrefix begins the key of each Certificate.
	CertificatePrefix = "certificates/"
	// RenewalPrefix, with a host name, is the key of a time of renewal that the authority has requested.
	RenewalPrefix = "renewals/"
	// AccountPrefix begins the keys of all accounts.
	AccountPrefix = "acme/"
	// RootPrefix begins the keys of the local authority's root. Only the leader writes them, and gateways can read
	// only RootKey.
	RootPrefix = "local/"
	// RootKey is the root certificate of the local authority in PEM, without its private key. It exists once a
	// host name has used that authority.
	RootKey = RootPrefix + "root.crt"
	// RootPrivateKey is the root's private key and its certificate in PEM.
	RootPrivateKey = RootPrefix + "root.key"
)

// LocalIssuer begins the common name of the local authority.
const LocalIssuer = "skep local authority "

// Certificate is the file of a certificate. Key and chain are in one file, so that they always match.
type Certificate struct {
	PEM     string
	RenewAt time.Time
}

// CertificateKey returns the key of the Certificate of a host name. The id of the local authority is SourceLocal.
func CertificateKey(authority, name string) string { return CertificatePrefix + authority + "/" + name }

// Imported is the id of the authority of certificates that another ACME client has ordered.
const Imported = "imported"

// Sources of a certificate.
const (
	SourceACME   = "acme"
	SourceLocal  = "local"
	SourceSecret = "secret"
)

// Status is the state of the certificate of a host name. A name has none until its first order has ended, and
// keeps it for some hours after its last route is removed.
type Status struct {
	Name      string
	Source    string
	Directory string `json:",omitempty"` // with SourceACME
	Secret    string `json:",omitempty"` // with SourceSecret

	// Issuer and Expires are zero if the name has no certificate from its source.
	Issuer  string    `json:",omitempty"`
	Expires time.Time `json:",omitzero"`
	// Renews is when the next certificate is due. It is zero for a certificate from a secret.
	Renews time.Time `json:",omitzero"`

	// Error says why the certificate could not be obtained or renewed.
	Error string `json:",omitempty"`
	// Unreachable means that Error is about the connection to the authority. The nodes keep trying.
	Unreachable bool `json:",omitempty"`
	// Failures counts the orders that have failed in a row. No node orders before NextAttempt.
	Failures    int       `json:",omitempty"`
	NextAttempt time.Time `json:",omitzero"`
}

// Key returns the key of the Status of a host name. The wait after a failed order ends at once if the file is
// overwritten with no data, and within five seconds if it is deleted.
func Key(name string) string { return Prefix + name }

// Parse decodes a file. An empty file yields the zero Status.
func Parse(data []byte) (Status, error) {
	var s Status
	if len(data) == 0 {
		return s, nil
	}
	err := json.Unmarshal(data, &s)
	return s, err
}

// Equal reports whether two statuses are the same, whatever the zones of their times.
func (s Status) Equal(other Status) bool { return s.inUTC() == other.inUTC() }

func (s Status) inUTC() Status {
	s.Expires, s.Renews, s.NextAttempt = s.Expires.UTC(), s.Renews.UTC(), s.NextAttempt.UTC()
	return s
}
