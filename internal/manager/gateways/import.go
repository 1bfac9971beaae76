package gateways

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxImportedNames bounds the names of one certificate, each of which gets a file.
const maxImportedNames = 250

// ImportCertificates stores certificates that another ACME client has ordered. The gateway need not be enabled.
func (a *API) ImportCertificates(ctx context.Context, r skepapi.CertificateImport) (skepapi.ImportedCertificates, error) {
	return calls.Ask(ctx, a.calls, "gateway.import", r, a.importCertificates)
}

func (a *API) importCertificates(ctx context.Context, r skepapi.CertificateImport) (out skepapi.ImportedCertificates, err error) {
	if len(r.Certificates) > skepapi.MaxImport {
		return out, errs.Invalidf("a request can have at most %d certificates", skepapi.MaxImport)
	}
	all := make([]imported, len(r.Certificates))
	for i, text := range r.Certificates {
		if all[i], err = parseImported(text); err != nil {
			return out, errs.Invalidf("certificate %d: %v", i+1, err)
		}
	}
	for _, c := range all {
		for _, name := range c.names {
			var skipReason string
			err := a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
				if skipReason = c.obstacle(v, name, time.Now()); skipReason != "" {
					return nil, nil
				}
				return putFile(v, certstatus.CertificateKey(certstatus.Imported, name), c.file)
			})
			switch {
			case err != nil:
				return out, fmt.Errorf("host %q: %w", name, err)
			case skipReason != "":
				out.Skipped = append(out.Skipped, name+": "+skipReason)
			default:
				out.Names = append(out.Names, name)
			}
		}
	}
	return out, nil
}

// imported is a certificate that was checked for an import.
type imported struct {
	leaf  *x509.Certificate
	names []string
	file  []byte
}

func parseImported(text string) (c imported, err error) {
	pair, err := tls.X509KeyPair([]byte(text), []byte(text))
	if err != nil {
		return c, fmt.Errorf("it must be a chain and its key in PEM: %w", err)
	}
	c.leaf = pair.Leaf
	for _, name := range c.leaf.DNSNames {
		if name = strings.ToLower(name); labels.ValidHost(strings.TrimPrefix(name, "*.")) && !slices.Contains(c.names, name) {
			c.names = append(c.names, name)
		}
	}
	lifetime := c.leaf.NotAfter.Sub(c.leaf.NotBefore)
	c.file, err = json.Marshal(certstatus.Certificate{PEM: text, RenewAt: c.leaf.NotAfter.Add(-lifetime / 3).UTC()})
	if len(c.names) == 0 || len(c.names) > maxImportedNames || len(c.file) > feed.MaxFile {
		return c, fmt.Errorf("it must have 1 to %d DNS names as subject alternative names, and at most %d KB", maxImportedNames, feed.MaxFile>>10)
	}
	return c, err
}

// obstacle returns why the certificate is not stored for a name, or "".
func (c imported) obstacle(v store.View, name string, now time.Time) string {
	if now.After(c.leaf.NotAfter) || now.Before(c.leaf.NotBefore) {
		return fmt.Sprintf("its certificate is valid only from %s to %s", c.leaf.NotBefore.Format(time.DateOnly), c.leaf.NotAfter.Format(time.DateOnly))
	}
	if old := storedLeaf(v, certstatus.CertificateKey(certstatus.Imported, name)); old != nil && old.NotAfter.After(c.leaf.NotAfter) {
		return "a certificate that expires later has been imported"
	}
	return ""
}

// storedLeaf returns the certificate in a file of the gateways, or nil.
func storedLeaf(v store.View, key string) *x509.Certificate {
	var file certstatus.Certificate
	if f := store.GatewayFiles.Get(v, key); f == nil || json.Unmarshal(f.Data, &file) != nil {
		return nil
	}
	pair, _ := tls.X509KeyPair([]byte(file.PEM), []byte(file.PEM))
	return pair.Leaf
}
