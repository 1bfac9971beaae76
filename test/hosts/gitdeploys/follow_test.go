//go:build root

package gitdeploys

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/gitea"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// pusher pushes to a repository that the stack shop follows.
type pusher struct {
	*site
	forge  *gitea.Server
	repo   *gitea.Repo
	revoke func() // what the swarm reads the repository with
}

// TestPushToDeploy takes a stack on three managers through good and bad commits, and the faults of forge and leader.
func TestPushToDeploy(t *testing.T) {
	fleet.ParallelLong(t)
	for _, scheme := range []string{"ssh", "https"} {
		t.Run(scheme, func(t *testing.T) {
			if scheme == "https" && os.Getenv("SKEP_LONG") == "" {
				t.Skip("TestPreviews also uses HTTPS: make test-long runs all steps with it")
			}
			fleet.ParallelLong(t)
			p := &pusher{site: newSite(t, "m1", "m2", "m3")}
			p.forge = gitea.Start(p.Fleet, "m1")
			p.repo = p.forge.NewRepo("shop")
			p.follow(scheme)
			p.goodCommits()
			p.failBuild()
			if os.Getenv("SKEP_LONG") != "" { // the verdict takes a minute, and TestAMonthOfCommits has such a commit too
				p.answer500()
			}
			p.loseLeader()
			p.loseAccess()
		})
	}
}

func (p *pusher) push(text string) string { return p.repo.Push(text, "page", page("200 OK", text)) }

func (p *pusher) follow(scheme string) {
	// The stack could run this image as it is, but only a build of each commit has its page.
	named := strings.Replace(project, "build: .", "build: .\n    image: busybox:1", 1)
	first := p.repo.Push("first", "compose.yaml", named, "Dockerfile", dockerfile, "page", page("200 OK", "first"))
	p.do("stack set shop --secret token=" + p.File("stored"))
	p.Refused(1, "--pushers-are-admins", p.manager, "stack follow other "+p.repo.SSH)
	flags := " --forge gitea --forge-url " + p.forge.URL + " --ca-cert " + p.forge.CAFile + " --token-file " + p.forge.TokenFile
	if scheme == "ssh" {
		p.Refused(1, p.forge.HostKey, p.manager, "stack follow shop "+p.repo.SSH)
		p.Refused(1, "does not have the host key", p.manager, "stack follow shop --host-key SHA256:other "+p.repo.SSH)
		p.Says("ssh-ed25519 ", p.manager, "stack follow -d shop --host-key "+p.forge.HostKey+" "+p.repo.SSH+flags)
		p.await("the refusal of the key", func(st skepapi.GitStatus) bool { return st.Follow.KeyRefused })
		p.revoke = p.repo.AddKey(p.status().Follow.DeployKey)
	} else {
		p.Refused(2, "unknown CA", p.manager, "stack follow shop "+p.repo.HTTPS)
		p.revoke = func() { p.do("stack follow -d shop --token-file " + p.File("revoked")) }
	}
	p.do("stack follow shop --branch main" + flags)
	p.OutputIs("production stored", p.manager, "exec shop_web sh -c", "echo $MODE $(cat /run/secrets/token)")
	p.serves("first")
	p.repo.AwaitStatus(first, "success")
	p.Refused(1, "follows git", p.manager, "stack unseal shop")

	hook := p.status().Follow.WebhookURL
	p.repo.AddWebhook(hook)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	for url, want := range map[string]int{hook: 200, hook + "x": 401, strings.Replace(hook, "/poll", "/redeploy", 1): 401} {
		resp, err := client.Post(url, "application/x-www-form-urlencoded", strings.NewReader("payload=ignored"))
		if err != nil || resp.Body.Close() != nil || resp.StatusCode != want {
			p.T.Errorf("%s: want %d, got %v, %v", url, want, resp, err)
		}
	}
}

func (p *pusher) goodCommits() {
	var commit string
	for i := range 10 {
		commit = p.push(fmt.Sprint("quick ", i))
	}
	seen := map[string]bool{}
	for _, run := range p.ends(commit, cluster.Served, "").Runs {
		if seen[run.Commit.ID] && run.Commit.Author != "" || run.Phase == cluster.Failed {
			p.T.Errorf("a commit ran twice or failed: %+v", run)
		}
		seen[run.Commit.ID] = run.Commit.Author != "" // it was cloned
	}
	p.serves("quick 9")

	p.repo.Git("reset", "-q", "--hard", "HEAD~5")
	p.ends(p.repo.Push("$(id) <b>\x1b[2J{{.}}\n\nbody", "page", page("200 OK", "forced")), cluster.Served, "")
	p.serves("forced")
	p.Says("$(id) <b> [2J{{.}} (team)", p.manager, "stack history shop")

	p.do("stack rollback shop")
	p.Says("There is no new commit", p.manager, "stack follow shop --branch main") // waits for a poll
	p.Says("replaced by hand", p.manager, "stack follow")
	p.serves("quick 9")
}

func (p *pusher) failBuild() {
	in := inbox.Start(p.Fleet, "m1")
	p.do("alert receiver add --no-test --logs phone " + in.URL + "/phone")
	commit := p.repo.Push("does not build", "Dockerfile", dockerfile+"RUN echo missing $((6*7)); false\n")
	p.ends(commit, cluster.Failed, "exit code: 1")
	p.serves("quick 9")
	p.repo.AwaitStatus(commit, "failure")
	p.Says("missing 42", p.manager, "stack history --log shop "+commit[:7])
	if m := in.Await("phone", "firing commit shop"); !strings.Contains(strings.Join(m.Log, "\n"), "missing 42") {
		p.T.Errorf("the alert lacks the log: %s", m.Body)
	}
	p.Refused(2, "was not deployed", p.manager, "status")
}

func (p *pusher) answer500() {
	commit := p.repo.Push("answers 500", "Dockerfile", dockerfile, "page", page("500 Error", "broken"))
	p.isUndone(commit, "status 500")
	p.serves("quick 9")
	p.Refused(2, "was not deployed", p.manager, "status")
}

func (p *pusher) loseLeader() {
	// The step waits only on the present leader, whose base image has a mark.
	leader, marked := p.Leader(p.manager), p.File("FROM busybox:1\nRUN touch /leader\n")
	p.Do(leader, "build -q -t busybox:1 -f "+marked+" "+p.T.TempDir())
	commit := p.repo.Push("slow", "Dockerfile", dockerfile+"RUN echo waiting $((6*7)); ! [ -e /leader ] || sleep 3600\n", "page", page("200 OK", "slow"),
		"compose.yaml", strings.Replace(project, `volumes: ["data:/data"]`, "", 1))
	p.Prints(p.manager, "stack history --log shop", "waiting 42")
	p.Skep("machine", "kill", leader)
	p.manager = slices.DeleteFunc([]string{"m3", "m2"}, func(m string) bool { return m == leader })[0]

	if build := p.ends(commit, cluster.Blocked, "shop_data is no longer mounted").Runs.Newest().Build; build.Attempts < 2 {
		p.T.Errorf("the new leader did not repeat the build: %+v", build)
	}
	p.do("stack accept -d shop")
	p.ends(commit, cluster.Served, "")
	p.serves("slow")
	p.lacks("info", "commit ")
}

func (p *pusher) loseAccess() {
	before := p.status().Runs.Newest()
	p.revoke()
	p.push("unread")
	p.Prints(p.manager, "info", "its repository cannot be read")
	if run := p.status().Runs.Newest(); run.Number != before.Number {
		p.T.Errorf("a run without access: %+v", run)
	}
	p.do("stack unfollow shop")
	p.lacks("info", "its repository")
	p.serves("slow")
}

func TestADeployWhoseContainerIsKilledIsRolledBack(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	s := newSite(t, "m1")
	forge := gitea.Start(s.Fleet, "m1")
	repo := forge.NewRepo("shop")
	repo.Push("first", "compose.yaml", project, "Dockerfile", dockerfile, "page", page("200 OK", "first"))
	s.do("stack set shop --secret token=" + s.File("stored"))
	s.do("stack follow shop " + repo.HTTPS + " --ca-cert " + forge.CAFile + " --token-file " + forge.TokenFile)
	commit := repo.Push("answers 500", "page", page("500 Error", "broken"))
	s.do("stack follow -d shop --branch main") // polls at once
	s.Prints("m1", "exec shop_web cat /www/cgi-bin/index.cgi", "broken")
	s.do("kill skep-deploy-shop")
	if _, undo := s.isUndone(commit, "status 500"); undo.BackTo != 1 {
		t.Errorf("the stack is back at revision %d, want 1", undo.BackTo)
	}
	s.serves("first")
}

func TestACommitOutlastsAReboot(t *testing.T) {
	fleet.Parallel(t)
	s := newSite(t, "m1")
	forge := gitea.Start(s.Fleet, "m1")
	repo := forge.NewRepo("shop")
	repo.Push("slow", "compose.yaml", "services: {web: {build: .}}", "Dockerfile", "FROM busybox:1\nRUN echo waiting $((6*7)); sleep 3600\n")
	s.do("stack follow -d shop " + repo.HTTPS + " --ca-cert " + forge.CAFile + " --token-file " + forge.TokenFile)
	s.Prints("m1", "stack history --log shop", "waiting 42")
	s.Skep("machine", "stop", "m1")
	s.Skep("machine", "start", "m1")

	st := s.await("another attempt", func(st skepapi.GitStatus) bool {
		r := st.Runs.Newest()
		return r.Build != nil && r.Build.Attempts > 1 || r.Phase.Ended()
	})
	if r := st.Runs.Newest(); r.Phase != cluster.Building {
		t.Fatalf("the shutdown has ended the build: %s, %+v", r.Phase, r.Failure)
	}
	s.Prints("m1", "stack history --log shop", "waiting 42")
}
