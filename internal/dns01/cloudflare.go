package dns01

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
)

const cloudflareAPI = "https://api.cloudflare.com/client/v4"

var validToken = regexp.MustCompile(`^[A-Za-z0-9._~+/-]+$`)

// Cloudflare is a Provider that uses Cloudflare's API.
type Cloudflare struct {
	api, token string
	client     *http.Client
	record     string // the path of the record that Present has created
}

// NewCloudflare returns a provider with an API token. If api is empty, Cloudflare's own URL is used.
func NewCloudflare(api, token string) (*Cloudflare, error) {
	if token = strings.TrimSpace(token); !validToken.MatchString(token) {
		return nil, errors.New("the credentials for Cloudflare must be an API token and nothing else")
	}
	client := &http.Client{Timeout: 30 * time.Second, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	return &Cloudflare{api: strings.TrimSuffix(cmp.Or(api, cloudflareAPI), "/"), token: token, client: client}, nil
}

// Present implements Provider.
func (p *Cloudflare) Present(ctx context.Context, fqdn, value string) error {
	zone, err := p.zoneOf(ctx, fqdn)
	if err != nil {
		return err
	}
	path := "/zones/" + url.PathEscape(zone) + "/dns_records"
	record := map[string]any{"type": "TXT", "name": strings.TrimSuffix(fqdn, "."), "content": `"` + value + `"`, "ttl": ttl}
	var created struct{ ID string }
	if err := p.call(ctx, http.MethodPost, path, record, &created); err != nil {
		return err
	}
	p.record = path + "/" + url.PathEscape(created.ID)
	return nil
}

// CleanUp implements Provider.
func (p *Cloudflare) CleanUp(ctx context.Context, _, _ string) error {
	if p.record == "" {
		return nil
	}
	return p.call(ctx, http.MethodDelete, p.record, nil, nil)
}

// zoneOf returns the id of the innermost zone that contains fqdn, among the zones that the API token can see.
func (p *Cloudflare) zoneOf(ctx context.Context, fqdn string) (string, error) {
	for domain := range domainsOf(strings.TrimPrefix(fqdn, "_acme-challenge.")) {
		var zones []struct{ ID string }
		if err := p.call(ctx, http.MethodGet, "/zones?name="+url.QueryEscape(strings.TrimSuffix(domain, ".")), nil, &zones); err != nil {
			return "", err
		}
		if len(zones) > 0 {
			return zones[0].ID, nil
		}
	}
	return "", fmt.Errorf("the token sees no zone for %s at Cloudflare: it needs the permissions Zone:Read and DNS:Edit there", fqdn)
}

func (p *Cloudflare) call(ctx context.Context, method, path string, request, result any) (err error) {
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, p.api+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+p.token)
	req.Header.Set("Content-Type", "application/json")
	resp, err := p.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer := struct {
		Errors []struct {
			Code    int
			Message string
		}
		Result any
	}{Result: result}
	err = json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&answer)
	switch {
	case len(answer.Errors) > 0:
		return fmt.Errorf("the API of Cloudflare refuses: %s (code %d)", answer.Errors[0].Message, answer.Errors[0].Code)
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("the API of Cloudflare answers with %s", resp.Status)
	case err != nil:
		return fmt.Errorf("the answer of Cloudflare: %w", err)
	}
	return nil
}
