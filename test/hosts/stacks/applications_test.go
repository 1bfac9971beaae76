//go:build root

package stacks

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// application is a Compose project with the scripts that use it. These run in its folder, and have the function
// `request PATH [OPTION…]`, which calls curl for the application's host name.
type application struct {
	source, host string
	services     []string
	install      string
	write        string // stores the record $RECORD
	read         string // succeeds if that record is there
	configure    string // changes a file in ./config
	configured   string // succeeds if that change is in effect
}

var applications = []application{{
	source: "examples/wordpress", host: "blog.example.com", services: []string{"wordpress_db", "wordpress_web"},
	install: `request '/wp-admin/install.php?step=2' -d weblog_title=Bees -d user_name=keeper -d admin_email=k@example.com \
			-d admin_password=long-enough -d admin_password2=long-enough | grep Success
		echo '<?= ini_get("upload_max_filesize");' | skep exec -i wordpress_web tee limit.php`,
	write: `skep exec -u www-data -e HTTP_HOST=$HOST wordpress_web php -r 'require "wp-load.php";
		wp_insert_post(["post_title" => $argv[1], "post_status" => "publish"]);
		wp_upload_bits("$argv[1].txt", null, $argv[1], "2020/01");' $RECORD`,
	read: `request '/?rest_route=/wp/v2/posts' | grep -o $RECORD
		request /wp-content/uploads/2020/01/$RECORD.txt | grep $RECORD`,
	configure:  `sed -i s/64M/96M/ config/php.ini`,
	configured: `request /limit.php | grep 96M`,
}, {
	source: "examples/gitea", host: "git.example.com", services: []string{"gitea_web"},
	install: `skep exec --user git gitea_web gitea admin user create --admin --username team --email team@example.com \
		--password long-enough`,
	write: `request /api/v1/user/repos -o /dev/null -u team:long-enough --json "{\"name\": \"$RECORD\"}"
		git init -q -b main ../$RECORD; cd ../$RECORD; echo $RECORD >file; git add file
		git -c user.name=team -c user.email=team@example.com commit -qm first
		git -c http.sslVerify=false -c http.curloptResolve=$RESOLVE push https://team:long-enough@$HOST/team/$RECORD main`,
	read:       `request /team/$RECORD/raw/branch/main/file | grep $RECORD`,
	configure:  `sed -i s/Handbook/Onboarding/ config/templates/custom/extra_links.tmpl`,
	configured: `request / | grep Onboarding`,
}, {
	source: "test/hosts/stacks/testdata/prometheus", host: "metrics.example.com", services: []string{"prometheus_web"},
	// A record is the next sample that Prometheus takes of itself.
	write: `newest() { request '/api/v1/query?query=go_goroutines[1h]' | grep -o '[0-9.]*,"[0-9]*"' | tail -1; }
		last=$(newest); until newest | grep -vxF "$last" >../$RECORD.sample; do sleep 0.2; done`,
	read:       `request '/api/v1/query?query=go_goroutines[1h]' | grep -oFf ../$RECORD.sample`,
	configure:  `sed -i s/10000/20000/ config/prometheus.yml`,
	configured: `request /api/v1/status/config | grep -o 'sample_limit: 20000'`,
}}

// TestComposeApplications uses, updates, drains, backs up and restores WordPress, Gitea and Prometheus.
func TestComposeApplications(t *testing.T) {
	fleet.OnlyInLongRun(t)
	testenv.NeedRoot(t)
	fleet.ParallelLong(t)
	cloud.Run(t, func(t *testing.T) {
		f := cloud.NewFleet(t, projectNodes...)
		f.Env = []string{"DB_PASSWORD=one", "DB_ROOT_PASSWORD=another", "no_proxy=*"}
		u := &applicationUser{laptop: t.TempDir()}
		hide(f, u.laptop, projectNodes...)
		f.Swarm(projectNodes[:1], projectNodes[1:])
		f.Do("n1", "gateway enable --no-acme")
		u.share = backups.AddShare(f, "n1")
		for _, image := range []string{"mysql", "wordpress", "gitea", "prometheus"} {
			f.Load(image, projectNodes...)
		}
		for _, node := range projectNodes {
			f.Do(node, "tag mysql mariadb:10.11")
			f.Do(node, "build -q -t wordpress:6 testdata/wordpress-image")
		}

		f.Step("deploy", u.deploy)
		f.Step("update", u.update)
		f.Step("drain", u.drain)
		f.Step("restore", u.restore)
		f.Step("restore on new hosts", u.restoreAll)
	})
}

// applicationUser takes all applications through the steps of the test.
type applicationUser struct {
	laptop  string   // has the projects
	share   string   // the target of the backups
	records []string // what each application must have
}

func (u *applicationUser) deploy(f *fleet.Fleet) {
	for _, a := range applications {
		f.Run("cp", "-r", filepath.Join(fleet.Repo(), a.source), u.laptop)
		p := u.project(f, a)
		p.do(`git init -q; sed -i '/skep.http.host/{p;s/host:.*/tls: local/}' compose.skep.yaml`)
		p.expect(0, "Uploading ./config", deployProject)
		u.await(f, a, "", "request / -o /dev/null")
		p.do(a.prelude(f, "") + a.install)
	}
	u.write(f, "after-deploy")
}

func (u *applicationUser) update(f *fleet.Fleet) {
	db := taskIDs(f, "wordpress_db")
	for _, a := range applications {
		u.project(f, a).do(a.configure + "; " + deployProject)
	}
	if taskIDs(f, "wordpress_db") != db {
		f.T.Error("a change of php.ini has replaced the database")
	}
	u.check(f)
	u.write(f, "after-update")
}

func (u *applicationUser) drain(f *fleet.Fleet) {
	for _, node := range projectNodes {
		f.Do("n1", "node update --availability drain --wait "+node)
		for _, a := range applications {
			for _, service := range a.services {
				if f.Running("n1", service, 1)[0].Node == node {
					f.T.Errorf("%s still runs on %s", service, node)
				}
			}
		}
		f.Do("n1", "node update --availability active "+node)
	}
	u.check(f)
	u.write(f, "after-drain")
}

func (u *applicationUser) restore(f *fleet.Fleet) {
	if r := f.Try("n1", "backup run"); r.Exit != 0 || strings.Contains(r.Out+r.Err, "not covered") {
		f.T.Fatalf("backup run: %+v", r)
	}
	saved := u.records
	u.write(f, "after-backup")
	u.records = saved
	for _, a := range applications {
		for _, service := range a.services {
			f.Do("n1", "backup restore "+service)
		}
	}
	u.check(f)
	for _, a := range applications {
		u.project(f, a).expect(1, "", a.prelude(f, "after-backup")+a.read)
	}
	u.write(f, "after-restore")
}

// restoreAll loads no image and deploys nothing, so images and files must come from the backup.
func (u *applicationUser) restoreAll(f *fleet.Fleet) {
	f.Do("n1", "backup run")
	f.Skep("machine", append([]string{"rm", "-f"}, projectNodes...)...)
	f.Skep("machine", append([]string{"create"}, projectNodes...)...)
	hide(f, u.laptop, projectNodes...)
	restored := make(chan fleet.Result, 1)
	go func() {
		defer close(restored)
		restored <- f.Try("n1", "swarm restore --yes --advertise-addr eth0"+backups.PassphraseFlag(f), "--target", u.share)
	}()
	await.Warning(f, "n1", true, "the swarm is being restored")
	for _, node := range projectNodes[1:] {
		f.Do(node, "swarm join --advertise-addr eth0 --token "+f.Do("n1", "swarm join-token -q worker"), f.IP("n1")+":2377")
	}
	if r := <-restored; r.Exit != 0 {
		f.T.Fatalf("swarm restore: %+v", r)
	}
	u.check(f)
	u.write(f, "on-new-hosts")
	for _, a := range applications {
		if out := u.project(f, a).expect(0, "nothing had to change", deployProject); strings.Contains(out, "Uploading") {
			f.T.Errorf("the restored swarm lacked files:\n%s", out)
		}
	}
}

// write stores a record in each application.
func (u *applicationUser) write(f *fleet.Fleet, record string) {
	for _, a := range applications {
		u.project(f, a).do(a.prelude(f, record) + a.write)
		u.await(f, a, record, a.read)
	}
	u.records = append(u.records, record)
}

// check waits until each application serves with its changed configuration and all records.
func (u *applicationUser) check(f *fleet.Fleet) {
	for _, a := range applications {
		u.await(f, a, "", a.configured)
		for _, record := range u.records {
			u.await(f, a, record, a.read)
		}
	}
}

// await repeats a script until it succeeds.
func (u *applicationUser) await(f *fleet.Fleet, a application, record, script string) {
	f.T.Helper()
	f.Eventually(a.host+" "+record+": "+script, func() string {
		if r := u.project(f, a).try(a.prelude(f, record) + script); r.Exit != 0 {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})
}

func (u *applicationUser) project(f *fleet.Fleet, a application) project {
	return project{f, filepath.Join(u.laptop, filepath.Base(a.source)), "n1"}
}

// prelude returns the definitions that the application's scripts use.
func (a application) prelude(f *fleet.Fleet, record string) string {
	return fmt.Sprintf(`RECORD=%s HOST=%s RESOLVE=%[2]s:443:%s
		request() { curl -fsSgk -m 60 --resolve $RESOLVE "https://$HOST$@"; }; `, record, a.host, f.IP("n1"))
}
