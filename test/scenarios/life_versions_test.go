package scenarios

import (
	"cmp"
	"fmt"
	"strings"
)

// appVersion is a version of the stack of a life: a site, a database and perhaps a worker. Their tasks read their version
// from a config, and have the stored values.
type appVersion struct {
	number   int
	values   appValues
	replicas int // of the site; if it is zero, the file names none
	worker   bool
	volume   string // of the database
	order    string // of the site's updates

	healthCheck bool // of the site
	allowList   bool // of the site, which admits the visitors
	report      bool // a scheduled job, which fails

	flaw      appFlaw
	migration migrationKind
	// harmful means that its job deletes all rows, and slow that its migration takes 15 seconds.
	harmful, slow bool
}

// ownNetworks have the addresses of all visitors.
const ownNetworks = "10.0.0.0/8,127.0.0.0/8,172.16.0.0/12,192.168.0.0/16"

// appFlaw is what is wrong with a version. The zero value is nothing.
type appFlaw string

const (
	siteCrashes    appFlaw = "the site crashes"
	siteAnswers500 appFlaw = "the site answers 500"
	linkIsBroken   appFlaw = "a page that the first one links to answers 500"
	siteUnhealthy  appFlaw = "the health check fails"
	valueIsBad     appFlaw = "a value makes the site answer 500"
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
	v.number, v.values = l.newest, l.stored
	v.flaw, v.migration, v.harmful, v.slow = "", "", false, false

	return v
}

// name returns what the tasks of the version call themselves.
func (v appVersion) name() string { return fmt.Sprintf("v%d-%s", v.number, v.values.color) }

// replicas returns the number of tasks that the site must have.
func (l *life) replicas() int { return cmp.Or(l.live.replicas, l.settings.replicas) }

// tasks returns the number of tasks that each service must have that is no job.
func (l *life) tasks() map[string]int {
	counts := map[string]int{"shop_db": 1, "shop_web": l.replicas()}
	if l.live.worker {
		counts["shop_worker"] = 1
	}

	return counts
}

// preamble begins each script. It has a variable, and prints outputMarker without containing it.
const preamble = "true ${KEY}; m=marker; echo output-$$m; "

// scripts returns what the site, its health check, the worker and the migration run.
func (v appVersion) scripts() (site, check, worker, migration string) {
	site = "webserver -graceful -version $$(cat /version)-$$COLOR -page output-$$m -link /cart"
	site += " -status ${STATUS:-200}"
	check, worker, migration = "true", "cat /version && sleep 1000d", "sleep 3"
	if v.slow {
		migration = "sleep 15"
	}

	switch v.flaw {
	case siteCrashes:
		site = "exit 3"
	case siteAnswers500:
		site += " -status 500"
	case linkIsBroken:
		site += " -status 500 -path /cart"
	case failsVisitors:
		site += " -status 500 -visitors-only"
	case siteUnhealthy:
		check = "false"
	case workerCrashes:
		worker = "exit 3"
	case migrationFails:
		migration += "; exit 9"
	}
	if v.harmful {
		migration = "echo >/d/rows; " + migration
	}

	return preamble + site, preamble + check, preamble + worker, preamble + migration
}

func (v appVersion) composeFile() string {
	site, check, worker, script := v.scripts()

	var healthCheck, replicas, secrets string
	if v.values.token != "" {
		secrets = "secrets: [token]\nsecrets: {token: {file: ./token}}"
	}
	if v.healthCheck || v.flaw == siteUnhealthy {
		healthCheck = fmt.Sprintf("healthcheck: {test: %q, interval: 4s, retries: 2}", check)
	}
	if v.replicas > 0 {
		replicas = fmt.Sprint("replicas: ", v.replicas)
	}

	var file strings.Builder
	fmt.Fprintf(&file, `x-app: &app
  image: busybox:v%[1]d
  init: true
  environment: {COLOR: "${COLOR:-%[2]s}"}
  labels: {key: "${KEY}"}
  configs: [{source: version, target: /version}]
  %[9]s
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
      placement: {constraints: [%[7]s]}
  web:
    <<: *app
    command: [sh, -c, %[4]q]
    %[8]s
    deploy:
      %[5]s
      update_config: {order: %[6]s}
      labels:
        key: ${KEY}
        skep.http.host: shop.test
        skep.http.port: "80"
        skep.http.tls: "off"
`, v.number, defaultColor, v.volume, site, replicas, v.order, onDataNodes, healthCheck, secrets)

	if v.allowList {
		file.WriteString("        skep.http.sources: " + ownNetworks + "\n")
	}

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
	if v.report {
		fmt.Fprintf(&file, "  report: {<<: *app, command: [sh, -c, %q], deploy: {labels: {skep.schedule: '* * * * *'}}}\n", preamble+"exit 4")
	}

	return file.String()
}
