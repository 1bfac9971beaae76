package builder

import (
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/streams"
	"github.com/docker/cli/opts"
	"github.com/moby/buildkit/session/auth"
	"github.com/moby/moby/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// offlineCLI is a command line without logins and without a daemon.
type offlineCLI struct{ command.Cli }

func (offlineCLI) ConfigFile() *configfile.ConfigFile { return configfile.New("") }
func (offlineCLI) Client() client.APIClient           { return &client.Client{} }
func (offlineCLI) In() *streams.In                    { return nil }

// TestTheDaemonFetchesTokens checks that the session declines to fetch tokens, because only the daemon has
// the CAs of certs.d.
func TestTheDaemonFetchesTokens(t *testing.T) {
	original := config.Dir()
	t.Cleanup(func() { config.SetDir(original) })
	config.SetDir(t.TempDir()) // BuildKit's own provider writes a seed there
	opt, done, err := (&buildOptions{ulimits: opts.NewUlimitOpt(nil)}).solveOpt(offlineCLI{}, "-", offlineCLI{}.In())
	if err != nil {
		t.Fatal(err)
	}
	defer done()
	var answers []error
	for _, s := range opt.Session {
		if provider, ok := s.(auth.AuthServer); ok {
			_, err := provider.GetTokenAuthority(t.Context(), &auth.GetTokenAuthorityRequest{Host: "registry.test"})
			answers = append(answers, err)
		}
	}
	if len(answers) != 1 || status.Code(answers[0]) != codes.Unimplemented {
		t.Errorf("the providers of credentials answer %v, want one that declines", answers)
	}
}
