package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/context/docker"
	"github.com/docker/cli/cli/context/store"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
)

// credentials are what a client needs to use the API on the network.
type credentials struct {
	Name, Token   string
	Cert, Key, CA []byte
	Hosts         []string
	Gateway       string // serves webhooks, unless it is empty
}

// credentialOutput says where credentials are written.
type credentialOutput struct {
	host      string // of the context
	noContext bool
	dir       string
	quiet     bool
	webhook   bool // print a URL with the token
}

func (s *credentialOutput) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&s.host, "address", "", "Address of the managers in the context (default: the first name of 'skep access enable', or a manager)")
	f.BoolVar(&s.noContext, "no-context", false, "Do not write a Docker context")
	f.StringVar(&s.dir, "dir", "", "Also write ca.pem, cert.pem, key.pem and token to this directory (for DOCKER_CERT_PATH)")
	f.BoolVarP(&s.quiet, "quiet", "q", false, "Only print the token")
}

func createCommand(cli command.Cli) *cobra.Command {
	var to credentialOutput
	var expires time.Duration
	var g struct {
		Name  string
		Group string `json:",omitempty"`
		rights
		Expires *time.Time `json:",omitempty"`
	}
	cmd := &cobra.Command{
		Use:   "create [OPTIONS] NAME",
		Short: "Give a remote client or a user access to the API",
		Long: `Give a remote client access to the API of all managers. The command writes a
Docker context with a client certificate, and prints a token for other programs. Both
are shown only once.

With --group, the access is for the members of a group of the OpenID provider, in the
dashboard. It has no certificate and no token.`,
		Example: "skep access create shop-operator --role operate --stack shop\ndocker --context shop-operator service ls",
		Args:    dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			g.Name = args[0]
			if expires < 0 {
				return fmt.Errorf("--expires: %v is in the past", expires)
			}
			if expires > 0 {
				end := time.Now().Add(expires)
				g.Expires = &end
			}
			if cmd.Flags().Changed("group") && g.Group == "" {
				return errors.New("--group: the name is empty")
			}
			if g.Role == "none" && (to.dir != "" || to.host != "") {
				return errors.New("--dir and --address: a user with the role none has only a password (skep access password)")
			}
			to.webhook = g.Role == "webhook"
			to.noContext = to.noContext || g.Group != "" || to.webhook || g.Role == "none"
			if err := to.check(cli, g.Name); err != nil {
				return err
			}
			if err := g.checkNotEmpty(cmd); err != nil {
				return err
			}
			var c credentials
			if err := rawapi.CallJSON(cmd.Context(), cli.Client(), "POST", "/skep/access/create", g, &c); err != nil {
				return err
			}
			if g.Role == "none" { // the token and certificate of this role give no access, so they are not shown
				fmt.Fprintln(cli.Out(), c.Name)
				return nil
			}
			return to.save(cli, &c)
		},
	}
	g.flags(cmd)
	to.flags(cmd)
	cmd.Flags().DurationVar(&expires, "expires", 0, "Revoke the access after this time, such as 30d (default: never)")
	cmd.Flags().StringVar(&g.Group, "group", "", "Give the access to the members of this group of the OpenID provider (see 'skep access oidc')")
	cmd.MarkFlagsMutuallyExclusive("group", "dir")
	cmd.MarkFlagsMutuallyExclusive("group", "address")
	return cmd
}

func rotateCommand(cli command.Cli) *cobra.Command {
	var to credentialOutput
	cmd := &cobra.Command{
		Use: "rotate [OPTIONS] NAME", Short: "Replace the certificate and token of a remote client",
		Long: `Replace the certificate and token of a remote client. The old ones are refused
at once, and browsers that are signed in with this access are signed out.

The new certificate replaces this user's Docker context NAME, even one for another
swarm. To keep that context, use --no-context and --dir.`,
		Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var c credentials
			if err := rawapi.CallJSON(cmd.Context(), cli.Client(), "POST", "/skep/access/"+url.PathEscape(args[0])+"/rotate", nil, &c); err != nil {
				return err
			}
			return to.save(cli, &c)
		},
	}
	to.flags(cmd)
	return cmd
}

// check returns an error if the credentials of a new client would replace another context.
func (s *credentialOutput) check(cli command.Cli, name string) error {
	if s.noContext {
		return nil
	}
	if err := store.ValidateContextName(name); err != nil {
		return err
	}
	if _, err := cli.ContextStore().GetMetadata(name); err == nil {
		return fmt.Errorf("context %q already exists: choose another name, remove it or use --no-context", name)
	} else if !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}

// save writes and prints credentials. If they cannot be written, they are still printed, because they cannot be read
// again.
func (s *credentialOutput) save(cli command.Cli, c *credentials) error {
	if c.Token == "" { // the grant of a group has no credentials
		fmt.Fprintln(cli.Out(), c.Name)
		return nil
	}
	if s.host != "" { // --address also decides the URL of a webhook
		c.Gateway = ""
	} else if len(c.Hosts) > 0 {
		s.host = c.Hosts[0]
	}
	if _, _, err := net.SplitHostPort(s.host); err != nil && len(c.Hosts) > 0 { // --address has no port
		_, port, _ := net.SplitHostPort(c.Hosts[0])
		s.host = net.JoinHostPort(strings.Trim(s.host, "[]"), port)
	}
	var failed []error
	if s.dir != "" {
		failed = append(failed, s.writeFiles(c))
	}
	if !s.noContext {
		failed = append(failed, s.writeContext(cli.ContextStore(), c))
	}
	err := errors.Join(failed...)
	if s.quiet {
		fmt.Fprintln(cli.Out(), c.Token)
		return err
	}
	fmt.Fprintf(cli.Out(), "Token, which is not shown again: %s\n", c.Token)
	if s.webhook {
		fmt.Fprintf(cli.Out(), "URL for the registry: https://%s/skep/images/pushed?token=%s&image=IMAGE\n", cmp.Or(c.Gateway, s.host), c.Token)
	}
	if err == nil && !s.noContext {
		s.explain(cli.Out(), c)
	}
	return err
}

func (s *credentialOutput) explain(w io.Writer, c *credentials) {
	fmt.Fprintf(w, `
The docker and skep commands of this user have the context %[1]q for %[2]s:
  skep context use %[1]s

To use it on another machine, copy the file that the first command writes:
  skep context export %[1]s
  skep context import %[1]s %[1]s.dockercontext
`, c.Name, s.host)
}

// writeFiles writes the credentials to the directory of --dir.
func (s *credentialOutput) writeFiles(c *credentials) error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	for name, b := range map[string][]byte{"ca.pem": c.CA, "cert.pem": c.Cert, "key.pem": c.Key, "token": []byte(c.Token + "\n")} {
		if len(b) == 0 {
			continue
		}
		if err := os.WriteFile(filepath.Join(s.dir, name), b, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// writeContext writes the Docker context of a client.
func (s *credentialOutput) writeContext(contexts store.Store, c *credentials) error {
	err := contexts.CreateOrUpdate(store.Metadata{
		Name:      c.Name,
		Metadata:  command.DockerContext{Description: "Made by 'skep access'"},
		Endpoints: map[string]any{docker.DockerEndpoint: docker.EndpointMeta{Host: "tcp://" + s.host}},
	})
	if err != nil {
		return err
	}
	files := map[string][]byte{"cert.pem": c.Cert, "key.pem": c.Key}
	if len(c.CA) > 0 {
		files["ca.pem"] = c.CA
	}
	return contexts.ResetTLSMaterial(c.Name, &store.ContextTLSData{
		Endpoints: map[string]store.EndpointTLSData{docker.DockerEndpoint: {Files: files}},
	})
}
