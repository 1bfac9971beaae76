package scenarios

import (
	"fmt"
	"strings"
)

const (
	lifeURL      = "http://shop.test/"
	defaultColor = "white"
)

// appVersion is a version of the stack of a life: a site, a database and perhaps a worker. Their tasks read their version
// from a config, and a color from a stored value.
type appVersion struct {
	number   int
	color    string
	replicas int // of the site
	worker   bool
	volume   string // of the database
	order    string // of the site's updates

	flaw      appFlaw
	migration migrationKind
	// harmful means that its job deletes all rows.
	harmful bool
}

// appFlaw is what is wrong with a version. The zero value is nothing.
type appFlaw string

const (
	siteCrashes    appFlaw = "the site crashes"
	siteAnswers500 appFlaw = "the site answers 500"
	workerCrashes  appFlaw = "the worker crashes"
	migrationFails appFlaw = "the migration fails"
	failsVisitors  appFlaw = "the site answers 500 to all but the check"
)

// migrationKind says how a version migrates the data. The zero value is that it does not.
type migrationKind string

const byJob, byHook migrationKind = "job", "hook"

// nextVersion returns a good successor of the live version, without a migration.
func (l *life) nextVersion() appVersion {
	l.newest++

	v := l.live
	v.number, v.color = l.newest, l.color
	v.flaw, v.migration, v.harmful = "", "", false

	return v
}

// name returns what the tasks of the version call themselves.
func (v appVersion) name() string { return fmt.Sprintf("v%d-%s", v.number, v.color) }

// tasks returns the number of tasks of each service that is no job.
func (v appVersion) tasks() map[string]int {
	counts := map[string]int{"shop_db": 1, "shop_web": v.replicas}
	if v.worker {
		counts["shop_worker"] = 1
	}

	return counts
}

func (v appVersion) composeFile(dataNode string) string {
	site, worker, script := "webserver -graceful -version $$(cat /version)-$$COLOR", "cat /version && sleep 1000d", "sleep 3"
	switch v.flaw {
	case siteCrashes:
		site = "exit 3"
	case siteAnswers500:
		site += " -status 500"
	case failsVisitors:
		site += " -status 500 -visitors-only"
	case workerCrashes:
		worker = "exit 3"
	case migrationFails:
		script += "; exit 9"
	}
	if v.harmful {
		script = "echo >/d/rows; " + script
	}

	var file strings.Builder
	fmt.Fprintf(&file, `x-app: &app
  image: busybox:v%[1]d
  init: true
  environment: {COLOR: "${COLOR:-%[2]s}"}
  configs: [{source: version, target: /version}]
configs: {version: {content: v%[1]d}}
volumes: {%[3]s: {}}
services:
  db:
    image: busybox
    init: true
    command: sh -c 'touch /d/PG_VERSION; touch /d/rows; sleep 1000d'
    volumes: ["%[3]s:/d"]
    deploy:
      labels: {skep.backup: "@yearly", skep.keep-data: "true"}
      placement: {constraints: [node.hostname==%[7]s]}
  web:
    <<: *app
    command: [sh, -c, %[4]q]
    deploy:
      replicas: %[5]d
      update_config: {order: %[6]s}
      labels:
        skep.http.host: shop.test
        skep.http.port: "80"
        skep.http.tls: "off"
`, v.number, defaultColor, v.volume, site, v.replicas, v.order, dataNode)

	switch v.migration {
	case byHook:
		fmt.Fprintf(&file, "        skep.hook.pre-update: sh -c '%s'\n", script)
	case byJob:
		fmt.Fprintf(&file, `    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate: {<<: *app, command: [sh, -c, %q], volumes: ["%s:/d"], depends_on: [db]}
`, script, v.volume)
	}

	if v.worker {
		fmt.Fprintf(&file, "  worker: {<<: *app, command: [sh, -c, %q]}\n", worker)
	}

	return file.String()
}
