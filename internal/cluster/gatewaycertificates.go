package cluster

import (
	"net/url"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/labels"
	"github.com/skep-dev/skep/internal/route"
)

// CertificateSettings are the part of the GatewaySettings about ordering certificates.
type CertificateSettings struct {
	// Directory is the URL of the ACME authority. If it is empty, no certificates are ordered.
	Directory string `json:",omitempty"`
	Email     string `json:",omitempty"`
	// DirectoryCA verifies the authority, in PEM. If it is empty, the CAs of the host do.
	DirectoryCA string `json:",omitempty"`
}

func (s CertificateSettings) validate() error {
	if u, err := url.Parse(s.Directory); s.Directory != "" && (err != nil || u.Scheme != "https" || u.Host == "") {
		return errs.Invalidf("the ACME directory must be a URL that begins with https://, not %.255q", s.Directory)
	}
	if s.Email != "" && (!strings.Contains(s.Email, "@") || strings.ContainsAny(s.Email, " \n")) {
		return errs.Invalidf("%.255q is not an e-mail address", s.Email)
	}
	return nil
}

// authority returns which certificates the gateway can order.
func (s CertificateSettings) authority() route.Authority {
	u, err := url.Parse(s.Directory)
	return route.Authority{None: s.Directory == "", Public: err == nil && labels.PublicAuthority(u.Hostname())}
}

// CertificateStatus describes the certificate for a host name. If Expires is zero, there is none yet.
type CertificateStatus struct {
	Issuer      string    `json:",omitempty"`
	Secret      string    `json:",omitempty"` // name of the secret that has it
	Expires     time.Time `json:",omitzero"`
	Error       string    `json:",omitempty"` // of the last order, if it failed
	NextAttempt time.Time `json:",omitzero"`
}

// CertificateImport is the body of POST /skep/gateway/certificates.
type CertificateImport struct {
	Certificates []string // each a chain and its key in PEM
}

// MaxImport is the number of certificates that a CertificateImport can have.
const MaxImport = 16

// ImportedCertificates is the answer to a CertificateImport.
type ImportedCertificates struct {
	Names   []string `json:",omitempty"` // host names and wildcards whose certificates were stored
	Skipped []string `json:",omitempty"` // the others, each with the reason
}
