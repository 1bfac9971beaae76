//go:build root

package upgrades

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/git/forge"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// floatingAddr is an address in cloud.Subnet that no machine has.
const floatingAddr = "10.0.0.200"

// storedStacks is what testdata/stored/5fca8bc.sh stores outside of the swarm.
type storedStacks struct {
	repo, repoURL string // that the stack shop follows
	sshd          string // the directory with the keys of its server
	nameServer    string
}

func newStoredStacks(f *fleet.Fleet) *storedStacks {
	repo := f.T.TempDir()
	url, key := backups.StartSFTP(f, "m1") // it also runs commands
	return &storedStacks{
		repo: repo, repoURL: strings.Replace(url, "sftp:", "ssh:", 1) + strings.TrimPrefix(repo, "/"), sshd: filepath.Dir(key),
		nameServer: acmetest.StartKnot(f.T, f.OwnAddr("m1"), map[string]string{"a.test": ""}),
	}
}

// env returns the variables of the script.
func (s *storedStacks) env(f *fleet.Fleet) []string {
	return []string{
		"repo=" + s.repo, "repo_url=" + s.repoURL, "sshd=" + s.sshd,
		"knot=" + s.nameServer, "tsig=" + f.File(acmetest.TSIGKey), "float=" + floatingAddr,
	}
}

// remember records the deploys, seals, values and git sources of stacks, and returns a check for after the upgrade.
func (s *storedStacks) remember(f *fleet.Fleet, hasRevisions bool) (check func()) {
	awaitDeployed := s.awaitRun
	if hasRevisions {
		awaitDeployed = s.awaitCommit
	}
	awaitDeployed(f, "main")
	awaitDeployed(f, "feature/cart")

	log := f.Do("m1", "stack history --log shop")
	unchanged := remember(f, "/skep/stacks", "/skep/seals", "/skep/follows", "/skep/reboots",
		"/skep/stacks/shop/values?reveal=1", "/skep/stacks/shop/values?reveal=1&previews=1")
	return func() {
		unchanged()
		s.awaitCommit(f, "main")
		s.awaitCommit(f, "feature/cart")
		f.OutputIs(log, "m2", "stack history --log shop")
	}
}

// awaitRun is awaitCommit for the API of a release without revisions.
func (s *storedStacks) awaitRun(f *fleet.Fleet, branch string) {
	type run struct{ Branch, Commit, Reported string }
	want := run{branch, fleet.Output(f.T, s.repo, nil, "git", "rev-parse", branch), "served"}

	f.Eventually(branch+" is deployed", func() string {
		all := apiclient.List[struct{ Runs []run }](f, "m1", "/skep/follows")
		for _, stack := range all {
			if slices.Contains(stack.Runs, want) {
				return ""
			}
		}
		return fmt.Sprintf("%+v", all)
	})
}

// awaitCommit waits until the commit of a branch serves, and the forge was told so.
func (s *storedStacks) awaitCommit(f *fleet.Fleet, branch string) {
	commit := fleet.Output(f.T, s.repo, nil, "git", "rev-parse", branch)
	f.Eventually(branch+" is deployed", func() string {
		all := apiclient.List[skepapi.GitStatus](f, "m1", "/skep/follows")
		for _, stack := range all {
			for _, run := range stack.Runs {
				if run.Commit.Branch == branch && run.Commit.ID == commit && run.Build.Reported == string(forge.Served) {
					return ""
				}
			}
		}
		return fmt.Sprintf("%+v", all)
	})
}

// checkUsable uses what the script has stored. keepsWrites means that the release did not record the choice "files" of a
// folder, which drops what tasks write there.
func (s *storedStacks) checkUsable(f *fleet.Fleet, ca *testca.CA, keepsWrites bool) {
	checkSeal(f)
	s.checkPush(f, ca)
	s.checkEntry(f)
	f.Do("m1", "exec project_app sh -c", "echo after >>/site/upload") // the release has started this container
	f.Do("m2", "stack rollback project")
	f.OutputIs("first\nseeded\nwritten\nfirst", "m1", "exec project_app cat /conf/file /seed/file /site/page.html")
	if keepsWrites {
		f.OutputIs("before\nafter", "m1", "exec project_app cat /site/upload")
	}
}

// checkSeal checks that the managers enforce the seal, and that a task of the release is still behind its border.
func checkSeal(f *fleet.Fleet) {
	f.Refused(1, "sealed", "m2", "service update --detach --cap-add SYS_ADMIN shop_web")
	get := " wget -qO- http://" + f.IP("m1") + ":8081/"
	f.Do("m1", "exec project_app"+get)
	f.Refused(1, "can't connect", "m1", "exec shop_web"+get)
}

// checkPush deploys a commit with the stored keys and values, and deletes the branch of the preview.
func (s *storedStacks) checkPush(f *fleet.Fleet, ca *testca.CA) {
	fleet.Output(f.T, s.repo, nil, "sh", "-ec", "echo second >index.html; git commit -am second; git branch -D feature/cart")
	f.Do("m2", "stack redeploy shop")
	s.awaitCommit(f, "main")
	f.OutputIs("second production live", "m1", "exec shop_web sh -c", "echo $(cat /www/index.html) $MODE $(cat /run/secrets/token)")
	webclient.Served(f, "m3", "https://shop.example.test/", ca.Issued, http.StatusOK)
	f.Eventually("the preview is removed", func() string { return f.Do("m1", "service ls -q --filter name=shop-cart") })
}

// checkEntry checks the floating address, the name of the dashboard, and that DNS records still follow the nodes.
func (s *storedStacks) checkEntry(f *fleet.Fleet) {
	f.Prints("m2", "gateway status", floatingAddr+" on m", "ui.example.test")
	const public = "10.0.0.201"
	f.Do("m2", "node update --label-add skep.public-address="+public+" m3")
	f.Eventually("DNS has the new address of m3", func() string {
		if addrs := acmetest.Addresses(s.nameServer, "www.a.test"); !slices.Contains(addrs, public) {
			return fmt.Sprint("it has ", addrs)
		}
		return ""
	})
}

// checkRestoredStacks checks that a swarm from the release's backup has the seal and the uploaded files.
func checkRestoredStacks(f *fleet.Fleet, machine string) {
	f.Says("shop.example.test", machine, "stack seal")
	await.TaskOn(f, machine, "project_static", machine)
	f.OutputIs("second", machine, "exec project_static cat /conf/file")
}
