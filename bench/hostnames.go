package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const namedSite = `services:
  web:
    image: skep/whoami
    deploy: {replicas: 3, labels: {skep.http.host: site.test, skep.http.tls: local}}
`

// hostNames measures from the command that gives a stack with 500 host names one more until all three nodes serve it,
// with a certificate of the local CA. It also counts the tasks that are replaced.
func hostNames(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("", "skep-bench-names-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	b.peer = nil
	s, project := b.ours, filepath.Join(dir, "app")
	if err := errors.Join(b.swarms(ctx, 3, 3), write(project, "compose.yaml", namedSite)); err != nil {
		return err
	}

	roots, err := startNamedSite(ctx, s, project, 500)
	if err != nil {
		return err
	}

	return b.each(ctx, func(run int, s *side) error {
		name := fmt.Sprintf("new-%d.test", run)
		before, err := s.runCLI(ctx, s.hosts[0], "stack", "ps", "--quiet", "app")
		if err != nil {
			return err
		}

		began := time.Now()
		if _, err := s.runCLI(ctx, s.hosts[0], "stack", "set", "app", "--host-name-add", name); err != nil {
			return err
		}
		if err := awaitName(ctx, s, name, roots); err != nil {
			return err
		}
		b.recordWorst(s, "host-name-served", "s", time.Since(began).Seconds())

		if err := pause(ctx, 2*time.Second); err != nil { // an update would have begun by then
			return err
		}
		after, err := s.runCLI(ctx, s.hosts[0], "stack", "ps", "--quiet", "app")
		created := slices.DeleteFunc(strings.Fields(after), func(task string) bool { return strings.Contains(before, task) })
		b.recordWorst(s, "host-name-new-tasks", "", float64(len(created)))

		return err
	})
}

// startNamedSite deploys a project with n added host names, waits until they are served, and returns the local CA.
func startNamedSite(ctx context.Context, s *side, project string, n int) (*x509.CertPool, error) {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("shop.customer-%d.test", i))
	}

	var ca string
	for _, args := range [][]string{
		{"gateway", "enable", "--no-acme"}, deployArgs(project),
		{"stack", "set", "app", "--host-name-add", strings.Join(names, ",")}, {"gateway", "ca"},
	} {
		var err error
		if ca, err = s.runCLI(ctx, s.hosts[0], args...); err != nil {
			return nil, err
		}
	}

	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(ca)) {
		return nil, errors.New("'gateway ca' has printed no certificate")
	}

	for _, name := range names {
		if err := awaitName(ctx, s, name, roots); err != nil {
			return nil, err
		}
	}

	return roots, nil
}

// awaitName waits until each host answers for a name with a page, and with a certificate that roots verify.
func awaitName(ctx context.Context, s *side, name string, roots *x509.CertPool) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: name}, DisableKeepAlives: true}
	for _, h := range s.hosts {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+h.addr, nil)
		if err != nil {
			return err
		}
		req.Host = name

		for {
			resp, err := transport.RoundTrip(req)
			if err == nil {
				resp.Body.Close()
				if resp.StatusCode == http.StatusOK {
					break
				}
				err = errors.New(resp.Status)
			}

			if pause(ctx, 20*time.Millisecond) != nil {
				return fmt.Errorf("%s does not serve %s: %w", h.name, name, err)
			}
		}
	}

	return nil
}
