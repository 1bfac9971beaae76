package filebatch

import (
	"context"

	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth"
	"github.com/moby/buildkit/session/auth/authprovider"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Credentials provides registry credentials to the daemon. BuildKit's provider fetches tokens in the client if
// it can, but it does not know the daemon's CAs: the certificates of certs.d and of the swarm's registries.
// This provider makes the daemon fetch them.
func Credentials(provider authprovider.AuthConfigProvider) session.Attachable {
	buildkit := authprovider.NewDockerAuthProvider(authprovider.DockerAuthProviderConfig{AuthConfigProvider: provider})
	return credentials{buildkit.(auth.AuthServer), provider}
}

type credentials struct {
	auth.AuthServer
	provider authprovider.AuthConfigProvider
}

func (c credentials) Register(s *grpc.Server) { auth.RegisterAuthServer(s, c) }

// GetTokenAuthority is called before the client is asked to fetch tokens. An error makes the daemon fetch
// them.
func (c credentials) GetTokenAuthority(ctx context.Context, req *auth.GetTokenAuthorityRequest) (*auth.GetTokenAuthorityResponse, error) {
	config, err := c.provider(ctx, req.Host, nil, nil)
	if err != nil {
		return nil, err
	}
	if config.RegistryToken != "" { // the client has a token and need not fetch one
		return c.AuthServer.GetTokenAuthority(ctx, req)
	}
	return nil, status.Error(codes.Unimplemented, "the daemon fetches tokens")
}
