//go:build root

package gitdeploys

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/gitea"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestPreviews follows a branch from its first push to its deletion, and has it ask for what production has.
func TestPreviews(t *testing.T) {
	fleet.Parallel(t)
	s := newSite(t, "m1")
	forge := gitea.Start(s.Fleet, "m1")
	repo := forge.NewRepo("shop")
	s.do("access create editor --role none")
	s.do("stack set --previews shop MODE=preview")
	s.Refused(2, "the repository is empty", "m1", "stack follow shop "+repo.HTTPS+" --ca-cert "+forge.CAFile+" --token-file "+forge.TokenFile+
		" --previews feature/* --preview-domain preview.test --preview-login editor --preview-limit 1 --path compose.yaml --path more.yaml")
	source := s.status().Follow
	repo.AddWebhook(source.WebhookURL)
	live, trial := encrypt(t, source.AgeRecipient, "live"), encrypt(t, source.PreviewAgeRecipient, "trial")
	s.ends(repo.Push("first", "compose.yaml", project, "Dockerfile", dockerfile, "page", page("200 OK", "first"),
		"more.yaml", "services: {web: {environment: {MORE: more}}}",
		"token.age", live, "token.preview.age", trial, ".env.age", encrypt(t, source.AgeRecipient, "KEY=key\n")), cluster.Served, "")
	const show = "echo $MODE $KEY $(cat /run/secrets/token) $(ls /data)"
	s.do("exec shop_web touch /data/orders")
	s.OutputIs("more", "m1", "exec shop_web sh -c", "echo $MORE")
	s.serves("first")

	const branch = "feature/$(id);<b>"
	repo.Git("switch", "-q", "-c", branch)
	preview := s.ends(repo.Push("try", "Dockerfile", dockerfile+"VOLUME /cache\n"), cluster.Served, "")
	s.OutputIs("preview trial", "m1", "exec "+preview.Stack+"_web sh -c", show)
	webclient.Served(s.Fleet, "m1", "https://"+preview.Preview.HostName+"/", s.roots, 401)
	s.Refused(1, "is in a preview", "m1", "service update -d --label-rm skep.http.login "+preview.Stack+"_web")
	s.Says(branch, "m1", "stack follow")

	s.do("exec " + preview.Stack + "_web touch /data/draft")
	s.do("stack follow shop --preview-login editor,group:staff --preview-domain other.test")
	s.Says("editor,group:staff", "m1", "service inspect "+preview.Stack+"_web")
	s.ends(preview.Runs.Newest().Commit.ID, cluster.Served, "") // the deploy of these settings must not get the next values
	s.Refused(2, "nobody can sign in", "m1", "stack redeploy "+preview.Stack)
	if r := s.Shell("m1", "echo the password of editor | $CLI access password --password-stdin editor"); r.Exit != 0 {
		t.Fatal(r.Err)
	}
	s.do("stack set --previews shop SK=sk_live_abc PIN=x7z")
	s.Says("is deployed", "m1", "stack redeploy "+preview.Stack)
	if log := s.do("stack history --log " + preview.Stack); !strings.Contains(log, "environment.PIN\n") || strings.Contains(log, "sk_live") {
		t.Errorf("the log must have only the names of variables:\n%s", log)
	}
	webclient.Served(s.Fleet, "m1", "https://"+preview.Stack+".other.test/", s.roots, 401)
	s.do("exec " + preview.Stack + "_web rm /data/draft")
	s.Refused(1, "--yes", "m1", "stack follow shop "+forge.URL+"/team/blog")

	for _, c := range []struct{ old, new, reason string }{
		{"{data: {}}", "{data: {external: true, name: shop_data}}", "shop_data"},
		{"{file: token.age}", "{external: true, name: shop_token}", "shop_token"},
		{"{file: token.age}", "{file: copy.age}", "not encrypted for this stack"},
		{"{file: token.age}", "{file: ../../../proc/self/environ}", "no such file"},
		{"SIGKILL", "SIGKILL\n    stop_grace_period: $SK", "${SK}"},
		{"{file: token.age}", "{x-command: id}", "x-command"},
	} {
		s.ends(repo.Push(c.new, "compose.yaml", strings.Replace(project, c.old, c.new, 1), "copy.preview.age", live), cluster.Failed, c.reason)
	}
	checkRoles(s, preview.Stack)

	repo.Git("switch", "-q", "-c", "feature/second", "main")
	second := repo.Push("second")
	s.Prints("m1", "stack follow shop", "feature/second: the limit of previews is 1")
	forge.Stop()
	s.Refused(2, "cannot be read", "m1", "stack follow shop --preview-limit 1")
	forge.Resume()
	s.OutputIs("preview trial", "m1", "exec "+preview.Stack+"_web sh -c", show)

	repo.Git("push", "-q", "origin", ":"+branch)
	s.ends(second, cluster.Served, "")
	s.lacks("volume ls", preview.Stack)
	s.lacks("stack seal", preview.Stack)
	tenant.Of(s.Fleet, "m1", "other").Denied("has ended", "run --rm --pull never busybox:1 true")
	s.Says("Removing preview", "m1", "stack unfollow shop")
	for _, list := range []string{"stack seal", "volume ls", "service ls", "network ls", "secret ls", "config ls", "ps -a"} {
		s.lacks(list, "shop-")
	}
	s.OutputIs("production key live orders", "m1", "exec shop_web sh -c", show)
}

func checkRoles(s *site, preview string) {
	client := func(name, rights string) tenant.Client {
		c := tenant.Of(s.Fleet, "m1", name)
		s.do("access socket " + rights + " " + c.Socket)
		return c
	}
	own, reader, other := client("own", "--role operate --stack shop"), client("reader", "--role read"), client("other", "--role operate --stack "+preview)
	own.Do("stack set shop NEW=1")
	for want, c := range map[string]tenant.Client{`{}`: own, `{"NEW":`: client("peer", "--role operate --stack shop")} {
		if got := c.Answers(200, "GET", "/skep/stacks/shop/values", ""); !strings.Contains(got, `"Foreign":`+want) {
			s.T.Errorf("the foreign variables should begin with %s: %s", want, got)
		}
	}
	own.Do("stack history --log " + preview)
	own.Do("exec " + preview + "_web true")
	own.Do("service update -d --env-add DEBUG=1 " + preview + "_web")
	own.Answers(403, "DELETE", "/skep/stacks/shop/follow", "")
	reader.Denied("role logs", "stack history --log shop")
	reader.Denied("role operate", "stack set shop")
	other.Denied("outside", "stack set shop MODE=x")
	other.Denied("follows no repository", "stack redeploy shop")
	other.Answers(404, "GET", "/skep/stacks/shop/runs/"+s.status().Runs.Newest().Build.ID+"/log", "")
	if got := other.Answers(200, "GET", "/skep/stacks/shop/values?reveal=1", ""); strings.TrimSpace(got) != "{}" {
		s.T.Errorf("a preview reads production's values: %s", got)
	}
	if got := own.Do("stack follow shop"); strings.Contains(got, "token=") {
		s.T.Errorf("a limited client sees the webhook: %s", got)
	}
}
