package image

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/errs"
)

// Login checks credentials with a registry. It returns the identity token if the registry issues
// one. For wrong credentials, the error is errdefs.ErrUnauthenticated.
func (r *Registries) Login(ctx context.Context, auth registry.AuthConfig) (registry.AuthResponse, error) {
	var out registry.AuthResponse
	host, err := registryHost(auth.ServerAddress)
	if err != nil {
		return out, err
	}
	if err := checkMayWrite(ctx, r, host); err != nil {
		return out, err
	}
	hosts, err := r.hosts(ctx, host, &auth)
	if err != nil {
		return out, err
	}
	upstream := hosts[len(hosts)-1]
	// Replace the authorizer by one that also captures the identity token, which is OAuth's refresh token.
	if auth.RegistryToken == "" {
		upstream.Authorizer = docker.NewDockerAuthorizer(docker.WithAuthClient(upstream.Client), docker.WithAuthHeader(upstream.Header),
			docker.WithAuthCreds(func(string) (string, string, error) { return credentials(&auth) }),
			docker.WithFetchRefreshToken(func(_ context.Context, token string, _ *http.Request) { out.IdentityToken = token }))
	}
	base := upstream.Scheme + "://" + upstream.Host + upstream.Path + "/"
	resp, err := getPage(ctx, upstream, base)
	if err != nil {
		return out, loginError(err, base)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		err := fmt.Errorf("login attempt to %s failed with status: %d %s", base, resp.StatusCode, http.StatusText(resp.StatusCode))
		body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
		if message := errorMessage(body, ""); message != "" && !slices.Contains(genericMessages, strings.ToLower(message)) {
			err = fmt.Errorf("%w: %s", err, message)
		}
		if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
			return out, errdefs.ErrUnauthenticated.WithMessage(err.Error())
		}
		return out, err
	}
	out.Status = "Login Succeeded"
	return out, nil
}

// registryHost parses a registry's address in login and search: a host or a URL. The empty string
// stands for Docker Hub.
func registryHost(address string) (string, error) {
	if address == "" {
		return "docker.io", nil
	}
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return "", errs.Invalidf("unable to parse server address %q", address)
	}
	if !strings.ContainsAny(u.Host, ".:") {
		return u.Host, nil // in the name of an image, it would not be a registry
	}
	named, err := reference.ParseNormalizedNamed(u.Host + "/x") // this also replaces other names of Docker Hub
	if err != nil {
		return "", errs.Invalidf("invalid registry %q: %v", u.Host, err)
	}
	return reference.Domain(named), nil
}

// getPage requests a page of a registry. If the registry requires credentials, it repeats the
// request with them.
func getPage(ctx context.Context, host docker.RegistryHost, page string) (*http.Response, error) {
	for retried := false; ; retried = true {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, page, nil)
		if err != nil {
			return nil, err
		}
		for k, v := range host.Header {
			req.Header[k] = v
		}
		if host.Authorizer != nil {
			if err := host.Authorizer.Authorize(ctx, req); err != nil {
				return nil, err
			}
		}
		resp, err := host.Client.Do(req)
		if err != nil || resp.StatusCode != http.StatusUnauthorized || retried || host.Authorizer == nil {
			return resp, err
		}
		_, _ = io.Copy(io.Discard, resp.Body) // limitedTransport limits the size of the body
		resp.Body.Close()
		if err := host.Authorizer.AddResponses(ctx, []*http.Response{resp}); err != nil {
			return nil, err
		}
	}
}

// loginError converts an error of a request to a registry to Docker's message.
func loginError(err error, page string) error {
	var status remoteerrors.ErrUnexpectedStatus
	var request *url.Error
	switch {
	case errors.As(err, &status) && (status.StatusCode == http.StatusUnauthorized || status.StatusCode == http.StatusForbidden):
		return errdefs.ErrUnauthenticated.WithMessage(fmt.Sprintf("Get %q: unauthorized: %s", page,
			errorMessage(status.Body, "incorrect username or password")))
	case errors.As(err, &status):
		return fmt.Errorf("Get %q: received unexpected HTTP status: %s", page, status.Status) //nolint:staticcheck // Docker's words
	case errors.Is(err, docker.ErrInvalidAuthorization):
		return errdefs.ErrUnauthenticated.WithMessage(fmt.Sprintf("Get %q: no basic auth credentials", page))
	case errors.As(err, &request) && !errors.Is(err, context.Canceled):
		return errs.Unavailablef("Get %q: %v", page, request.Err)
	}
	return err
}

// errorMessage returns the message in an error response of a registry or its token server, or fallback if it has none.
func errorMessage(body []byte, fallback string) string {
	var answer struct {
		Errors []struct {
			Message string
			Detail  any
		}
		Details string
	}
	_ = json.Unmarshal(body, &answer) // the body may have any other format
	for _, e := range answer.Errors {
		if detail, ok := e.Detail.(string); ok && e.Message != "" && detail != "" {
			return e.Message + " - " + detail
		}
		if e.Message != "" {
			return e.Message
		}
	}
	return cmp.Or(answer.Details, fallback)
}

// maxSearchResults is the maximum number of search results.
const maxSearchResults = 100

// Search searches for images in a registry that supports this: Docker Hub and registries with
// version 1 of the protocol. The registry is the host in term.
func (r *Registries) Search(ctx context.Context, term string, limit int, auth *registry.AuthConfig) ([]registry.SearchResult, error) {
	if strings.Contains(term, "://") {
		return nil, errs.Invalidf("invalid repository name: repository name (%s) should not have a scheme", term)
	}
	if limit == 0 {
		limit = 25
	}
	if limit < 0 || limit > maxSearchResults {
		return nil, errs.Invalidf("limit %d is outside the range of [1, %d]", limit, maxSearchResults)
	}
	host := "docker.io"
	if first, rest, cut := strings.Cut(term, "/"); cut && (strings.ContainsAny(first, ".:") || first == "localhost") {
		var err error
		if host, err = registryHost(first); err != nil {
			return nil, err
		}
		term = rest
	}
	hosts, err := r.hosts(ctx, host, auth)
	if err != nil {
		return nil, err
	}
	upstream := hosts[len(hosts)-1]
	if host == "docker.io" {
		upstream.Host = "index." + host
		term = strings.TrimPrefix(term, "library/")
	}
	page := upstream.Scheme + "://" + upstream.Host + "/v1/search?" + url.Values{"q": {term}, "n": {fmt.Sprint(limit)}}.Encode()
	resp, err := getPage(ctx, upstream, page)
	if err != nil {
		return nil, loginError(err, page)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, errs.Unavailablef("Unexpected status code %d", resp.StatusCode)
	}
	var found registry.SearchResults
	if err := json.NewDecoder(resp.Body).Decode(&found); err != nil {
		return nil, errs.Unavailablef("the answer of %s: %v", upstream.Host, err)
	}
	return found.Results[:min(len(found.Results), limit)], nil
}
