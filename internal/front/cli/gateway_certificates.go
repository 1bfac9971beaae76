package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	dockercli "github.com/docker/cli/cli"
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

func gatewayImportCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "import FILE...", Short: "Take over certificates from another ACME client", Args: dockercli.RequiresMinArgs(1),
		Long: "Store certificates, which the gateway serves until they are due and then orders itself. Each file has a\nchain and its key in PEM. The gateway need not be enabled yet.",
		RunE: func(cmd *cobra.Command, files []string) (err error) {
			pems := make([][]byte, len(files))
			for i, file := range files {
				if pems[i], err = os.ReadFile(file); err != nil {
					return err
				}
				if _, err := tls.X509KeyPair(pems[i], pems[i]); err != nil {
					return fmt.Errorf("%s must have a certificate chain and its key in PEM: %w", file, err)
				}
			}
			names, err := importCertificates(cmd.Context(), docker, pems)
			for _, name := range names {
				fmt.Fprintln(docker.Out(), name)
			}
			if err == nil && len(names) == 0 {
				return errors.New("no certificate was imported")
			}
			return err
		},
	}
}

// importCertificates stores certificates, each a chain and its key in PEM, and returns their sorted host names and
// wildcards. It warns about those that are skipped because they have expired or a later one is stored.
func importCertificates(ctx context.Context, docker command.Cli, pems [][]byte) (names []string, err error) {
	for part := range slices.Chunk(pems, cluster.MaxImport) {
		var req cluster.CertificateImport
		for _, pem := range part {
			req.Certificates = append(req.Certificates, string(pem))
		}
		data, err := json.Marshal(req)
		if err != nil {
			return names, err
		}
		body, err := call(ctx, docker, "POST", "/skep/gateway/certificates", nil, bytes.NewReader(data))
		if err != nil {
			return names, err
		}
		var imported cluster.ImportedCertificates
		err = json.NewDecoder(io.LimitReader(body, maxJobs)).Decode(&imported)
		body.Close()
		if err != nil {
			return names, fmt.Errorf("the daemon's answer: %w", err)
		}
		for _, reason := range imported.Skipped {
			fmt.Fprintln(docker.Err(), "Not imported:", reason)
		}
		names = append(names, imported.Names...)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
