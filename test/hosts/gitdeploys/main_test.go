//go:build root

// Package gitdeploys tests stacks that follow git, their previews, and stacks that expire.
package gitdeploys

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) { fleet.Main(m) }

const project = `
services:
  web:
    build: .
    stop_signal: SIGKILL
    ports: ["127.0.0.1:8080:80"]
    env_file: .env
    secrets: [token]
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 100ms}
secrets:
  token: {file: token.age}
volumes: {data: {}}
`

const dockerfile = `FROM busybox:1
COPY --chmod=755 page /www/cgi-bin/index.cgi
CMD ["busybox", "httpd", "-f", "-h", "/www"]
`

// page returns a CGI program that answers with a status and a text.
func page(status, text string) string {
	return fmt.Sprintf("#!/bin/sh\nprintf 'Status: %s\\r\\n\\r\\n%s'\n", status, text)
}

// site is a swarm with a gateway and the sealed stack shop.
type site struct {
	*fleet.Fleet
	manager string // that commands go to
	roots   *x509.CertPool
}

func newSite(t *testing.T, managers ...string) *site {
	s := &site{Fleet: fleet.New(t, managers...), manager: managers[len(managers)-1], roots: x509.NewCertPool()}
	s.Swarm(managers, nil)
	s.Load("busybox", managers...)
	s.do("gateway enable --no-acme")
	s.do("access enable --name " + s.IP(s.manager))
	s.do("stack seal shop --host-name shop.test --image busybox:1 --address 10.99.0.7")
	s.do("stack set shop --host-name shop.test MODE=production")
	return s
}

func (s *site) do(line string, more ...string) string {
	s.T.Helper()
	return s.Do(s.manager, line, more...)
}

// await waits until a stack or preview meets a condition.
func (s *site) await(what string, meets func(skepapi.GitStatus) bool) (found skepapi.GitStatus) {
	s.T.Helper()
	s.Eventually(what, func() string {
		var all []skepapi.GitStatus
		err := s.Call(s.manager, "GET", "/skep/follows", nil, &all)
		at := slices.IndexFunc(all, meets)
		if at < 0 {
			return fmt.Sprintf("%+v, %v", all, err)
		}
		found = all[at]
		return ""
	})
	return found
}

func (s *site) status() skepapi.GitStatus {
	return s.await("shop", func(st skepapi.GitStatus) bool { return st.Stack == "shop" })
}

// isOver reports whether a commit serves, has failed or is held, and its job has stored the log.
func isOver(r *cluster.Revision) bool {
	return r.Build != nil && r.Build.Ended && !r.Phase.Unbuilt() && !r.Phase.UnderWay()
}

// ends waits until a commit is the newest of a stack and is over, and checks its phase and the explanation of that. A
// commit that is watched counts as served.
func (s *site) ends(commit string, phase cluster.Phase, reason string) skepapi.GitStatus {
	s.T.Helper()
	st := s.await("the end of "+commit, func(st skepapi.GitStatus) bool {
		return st.Runs.Newest().Commit.ID == commit && isOver(st.Runs.Newest())
	})

	r := st.Runs.Newest()
	explained := revision.ExplainInLine(st.Runs, r)
	if r.Failure != nil {
		explained += "\n" + r.Failure.Output
	}

	inPhase := r.Phase == phase || phase == cluster.Served && r.Phase.Serves()
	if !inPhase || !strings.Contains(explained, reason) {
		s.T.Fatalf("stack %s: want %s and %q, got %s: %s\n%s", st.Stack, phase, reason, r.Phase, explained, s.do("stack history --log "+st.Stack))
	}

	return st
}

// isUndone waits for the undo of a commit that fails, and returns the revisions of both.
func (s *site) isUndone(commit, reason string) (failed, undo *cluster.Revision) {
	s.T.Helper()
	failed = s.ends(commit, cluster.Failed, reason).Runs.Newest()

	s.Eventually("the undo of "+commit, func() string {
		var h skepapi.History
		err := s.Call(s.manager, "GET", "/skep/stacks/"+failed.Stack+"/revisions", nil, &h)
		undo = h.Revisions.Get(failed.RolledBackBy)
		if undo.Phase.UnderWay() {
			return "it is " + string(undo.Phase)
		}
		return fleet.ErrorText(err)
	})
	if undo.Cause != cluster.ByAutoRollback || !undo.Phase.Serves() {
		s.T.Fatalf("revision %d of %s is not undone:\n%s", failed.Number, failed.Stack, s.do("stack history "+failed.Stack))
	}

	return failed, undo
}

// serves waits until production answers with a text.
func (s *site) serves(text string) {
	s.T.Helper()
	s.roots.AppendCertsFromPEM([]byte(s.do("gateway ca")))
	s.Eventually("the page "+text, func() string {
		if a := webclient.Served(s.Fleet, s.manager, "https://shop.test/", s.roots, 200); a.Text != text {
			return "it is " + a.Text
		}
		return ""
	})
}

// lacks waits until the output of a command no longer has a text.
func (s *site) lacks(line, text string) {
	s.T.Helper()
	s.Eventually(line+" without "+text, func() string {
		if out := s.do(line); strings.Contains(out, text) {
			return out
		}
		return ""
	})
}

func encrypt(t *testing.T, recipient, text string) string {
	//lint:ignore SA1019 users have such keys
	r, err := age.ParseX25519Recipient(recipient)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	w, err := age.Encrypt(&out, r)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(w, text)
	w.Close()
	return out.String()
}
