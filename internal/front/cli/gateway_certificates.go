package cli

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"os"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/cluster"
)

const (
	letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"
	maxCA       = 64 << 10
)

// certificateOptions are the flags of `skep gateway enable` about certificates.
type certificateOptions struct {
	cluster.CertificateSettings
	caFile string
	noACME bool
}

func (o *certificateOptions) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.Email, "email", "", "Address at which the authority can reach you")
	f.StringVar(&o.Directory, "acme-directory", letsEncrypt, "URL of the authority that issues certificates")
	f.StringVar(&o.caFile, "acme-ca", "", "File with the CA that verifies the authority, if the hosts do not trust it")
	f.BoolVar(&o.noACME, "no-acme", false, "Order no certificates; use only secrets and the local authority")
	cmd.MarkFlagsMutuallyExclusive("no-acme", "acme-directory")
	cmd.MarkFlagsMutuallyExclusive("no-acme", "acme-ca")
}

// apply changes the settings for which flags were given.
func (o *certificateOptions) apply(_ context.Context, _ command.Cli, s *cluster.CertificateSettings, flags *pflag.FlagSet) error {
	for name, set := range map[string]func(){
		"email": func() { s.Email = o.Email }, "acme-directory": func() { s.Directory = o.Directory }, "acme-ca": func() { s.DirectoryCA = "" },
	} {
		if flags.Changed(name) {
			set()
		}
	}
	if o.noACME {
		s.Directory, s.DirectoryCA = "", ""
	} else if flags.Changed("no-acme") && s.Directory == "" {
		s.Directory = letsEncrypt
	}
	if o.caFile != "" {
		pem, err := os.ReadFile(o.caFile)
		if err != nil {
			return err
		}
		if len(pem) > maxCA || !x509.NewCertPool().AppendCertsFromPEM(pem) || bytes.Contains(pem, []byte("PRIVATE KEY")) {
			return fmt.Errorf("--acme-ca: %s must have certificates in PEM, no key, and at most %d KB", o.caFile, maxCA>>10)
		}
		s.DirectoryCA = string(pem)
	}
	return nil
}
