//go:build root

package incidents

import "time"

// incident is a row of the table.
type incident struct {
	name string
	// swarm names the swarm of the row. The rows of "services" run side by side, and those of the others in turn.
	swarm string
	// app is the row's own stack. If it is nil, the row uses the shop of its swarm.
	app *app
	// cause begins the incident, and repair ends it after its message. A row without repair leaves it to the end of the swarm.
	cause, repair step
	// message matches "KIND: TITLE: REASON: ADVICE" of the only message. If it is empty, the incident heals and sends none.
	message  string
	delay    time.Duration // of a kind that waits longer than alertAfter because visitors are served
	finding  time.Duration // that a check needs to find the fault, beyond the usual minute
	rebooted bool          // the message about unplanned reboots follows
	served   bool          // the site serves all visitors in spite of the message
	check    step          // runs after the message
}

const (
	services = "services"
	single   = "single" // has one node
	public   = "public" // its nodes have a second link for visitors, with a floating address and DNS records
)

// The leader is m1 at first, and the database runs on m3.
var incidents = []incident{
	{name: "01-deploy-crashes", swarm: services, app: &app{replicas: 2},
		cause: deploy("1", "crash"), message: `^deploy: .*exit \(3\).*rolled back`, served: true},
	{name: "02-deploy-crashes-with-rollback", swarm: services,
		app:   &app{replicas: 2, service: healthCheck, deploy: "update_config: {failure_action: rollback}"},
		cause: deploy("1", "crash"), message: `^deploy: .*exit \(3\).*rolled back`, served: true},
	{name: "03-mistyped-tag", swarm: services, app: &app{},
		cause: deploy("typo", "none"), message: `^deploy: .*shop:typo.*rolled back`, served: true},
	{name: "04-deploy-answers-500", swarm: services, app: &app{},
		cause: deploy("1", "error"), message: `^deploy: .*status 500.*rolled back`, finding: time.Minute, served: true},
	{name: "05-deploy-closes-connections", swarm: services, app: &app{},
		cause: deploy("1", "close"), message: `^deploy: .*gives no answer.*rolled back`, finding: time.Minute, served: true},
	{name: "06-replica-hangs", swarm: services, app: &app{replicas: 2},
		cause: fault("hang"), message: `^task-hangs: .*answers no requests`, delay: 2 * time.Minute, served: true},
	{name: "07-replica-hangs-with-check", swarm: services, app: &app{replicas: 2, service: healthCheck}, cause: fault("hang")},
	{name: "08-listener-dies", swarm: services, app: &app{}, cause: fault("deaf"), message: `^routes: .*port 80`},
	{name: "09-out-of-memory", swarm: services, app: &app{},
		cause: create("--limit-memory 32M --restart-delay 1s", "leak"), message: `^task-memory: .*row09_extra runs out of memory`},
	{name: "10-restart-limit", swarm: services, app: &app{},
		cause: create("--restart-max-attempts 1 --restart-delay 1s", "crash"), message: `^replicas: .*not restarted.*exit \(3\)`},
	{name: "11-exit-0", swarm: services, app: &app{deploy: "restart_policy: {condition: on-failure}"},
		cause: fault("exit"), message: `^(routes|replicas): .*(no running task|not restarted)`},
	{name: "12-job-fails", swarm: services, app: &app{}, cause: job("", "crash"), message: `^job: .*exit \(3\)`},
	{name: "13-job-hangs", swarm: services, app: &app{},
		cause: steps(job("--job-timeout 1m", "hang"), lasts(time.Minute)), message: `^job: .*not ended within 1m`},
	{name: "14-prune-without-registry", swarm: "healing", app: &app{tag: "2", deploy: "placement: {constraints: [node.hostname==m2]}"},
		cause: pruneAndMove},
	{name: "15-database-paused", swarm: services, app: &shop,
		cause: pauseDatabase, message: `^task-paused: .*_db is paused`},
	{name: "16-vxlan-blocked", swarm: "paths", cause: drop("m3", "ip saddr $m2 udp dport 4789"), repair: undrop("m3"),
		message: `^path: .*VXLAN.* from m2 to m3.*allow UDP port 4789`, check: doctorsSay("VXLAN")},
	{name: "17-large-packets-dropped", swarm: "paths", cause: drop("m3", "udp dport 4789 meta length gt 1300"), repair: undrop("m3"),
		message: `^path: .*more than 12\d\d bytes.* to m3.*MTU`},
	{name: "18-leader-cut-off", swarm: "nodes", cause: drop("m3", "ip saddr $leader"), repair: undrop("m3"),
		message: `^node: The connection between node m3 and the leader m[12] fails.*firewalls`},
	{name: "19-firewall-flushed", swarm: "healing", cause: shell("nft flush ruleset", "m1", "m2", "m3")},
	{name: "20-forwarding-reset", swarm: "healing", cause: shell("echo 0 >/proc/sys/net/ipv4/ip_forward", "m2")},
	{name: "20-forwarding-stays-off", swarm: single, cause: shell("echo 0 >/proc/sys/net/ipv4/ip_forward", "m1"),
		repair:  shell("echo 1 >/proc/sys/net/ipv4/ip_forward", "m1"),
		message: `^forwarding-off: Node m1 .*ip_forward`, check: doctorsSay("ip_forward")},
	{name: "21-links-bounced", swarm: "healing", cause: shell(bounceLinks, "m2")},
	{name: "22-gateway-killed", swarm: "gateways", cause: signalGateway("m3", "KILL")},
	{name: "23-gateway-hangs", swarm: "gateways", cause: signalGateway("m1", "STOP")},
	{name: "24-port-443-closed", swarm: "gateways", cause: drop("m2", "iifname eth0 tcp dport 443"), repair: undrop("m2"),
		message: `^gateway: The gateway of node m2 .*443.*firewall`},
	{name: "25-port-80-taken", swarm: "gateways", cause: takePort, message: `^gateway: .*node m2.*80.*busybox`},
	{name: "26-disk-full", swarm: "full", cause: onDisk("m2", fillDisk), repair: onDisk("m2", "rm -r fill"),
		message: `^disk: The disk of node m2 `, served: true},
	{name: "27-inodes-full", swarm: "full", cause: onDisk("m2", fillInodes), repair: onDisk("m2", "rm -r fill"),
		message: `^disk: The disk of node m2 .*inodes`, served: true},
	{name: "26-disk-of-leader-full", swarm: "full", cause: onDisk("m1", fillDisk), message: `^disk: The disk of node m1 `, served: true},
	{name: "28-disk-of-database-read-only", swarm: "readonly", cause: onDisk("m3", abortDisk), repair: powerCycle("m3"),
		message: `^disk-read-only: The disk of node m3 .*dmesg`},
	{name: "29-disk-of-manager-read-only", swarm: "readonly", cause: onDisk("m2", abortDisk), repair: powerCycle("m2"),
		message: `^disk-read-only: The disk of node m2 `, served: true, check: diskIsNamed},
	{name: "29-disk-of-leader-read-only", swarm: "readonly", cause: onDisk("m1", abortDisk),
		message: `^disk-read-only: The disk of node m1 `, served: true},
	{name: "29-disk-of-only-manager-read-only", swarm: single, cause: onDisk("m1", abortDisk),
		message: `^no-leader: Manager m1 .*cannot write to its disk`},
	{name: "30-node-frozen-briefly", swarm: "healing", cause: steps(freeze(true), lasts(5*time.Second), freeze(false))},
	{name: "31-node-frozen", swarm: "nodes", cause: freeze(true), repair: freeze(false), message: `^node: Manager m3 is down`},
	{name: "32-power-lost", swarm: "nodes", cause: steps(job("", "hang"), jobRuns, powerCycle("m1", "m2", "m3")),
		message: `^job: Job shop_extra `, served: true, rebooted: true},
	{name: "33-rejoin-after-unclean-leave", swarm: "healing", cause: rejoin},
	{name: "34-site-answers-403", swarm: services, app: &app{}, cause: steps(wasVisited, fault("forbid")),
		message: `^site: .*row34.test.* has worked before, and now answers with status 403`, finding: 30 * time.Second, check: remembered("got 4xx")},
	{name: "35-release-loops", swarm: services, app: &app{}, cause: steps(wasVisited, watched("loop")),
		message: `^deploy: .*in a loop.*rolled back`, finding: time.Minute, served: true},
	{name: "36-release-breaks-off", swarm: services, app: &app{}, cause: steps(wasVisited, watched("cut")),
		message: `^deploy: .*breaks off.*rolled back`, finding: time.Minute, served: true},
	// A slow answer to the readiness check, two slow checks 30 seconds apart, and a problem that must last 100 seconds.
	{name: "37-release-is-slow", swarm: services, app: &app{}, cause: steps(wasVisited, watched("slow")),
		message: `^deploy: .*(more than 5s|took five seconds or more).*rolled back`, finding: 2 * time.Minute, served: true},
	{name: "38-release-keeps-crashing", swarm: services, app: &app{replicas: 2}, cause: watched("crash-later"),
		message: `^deploy: .*(keeps failing|has ended 3 times).*exit \(4\).*rolled back`, finding: time.Minute, served: true},
	{name: "39-one-replica-answers-500", swarm: services, app: &app{replicas: 3}, cause: fault("error"),
		message: `^site: .*only errors come from replica \d`, finding: 30 * time.Second},
	{name: "40-orders-fail", swarm: services, app: &app{}, cause: ordersFail,
		message: `^site: .*"POST /order" has worked before`, finding: 30 * time.Second},
	{name: "41-mounted-disk-full", swarm: services, app: &app{}, cause: fillMount, message: `^task-disk-full: .*mounted at /data`, served: true},
	{name: "47-tmpfs-full", swarm: services, app: &app{}, cause: create("--mount type=tmpfs,dst=/data,tmpfs-size=1m", "fill"),
		message: `^task-disk-full: .*tmpfs, which is mounted at /data`, served: true},
	{name: "42-log-server-stalls", swarm: services, app: &app{}, cause: stallLogs, message: `^task-log-stalled: .*syslog`, finding: 30 * time.Second},
	{name: "48-worker-out-of-memory", swarm: services, app: &app{}, cause: create("--limit-memory 32M", "worker-leaks"),
		message: `^task-memory: .*killed 1 of the processes .* limit of 32MiB`, served: true},
	{name: "49-database-refuses", swarm: services, app: &app{replicas: 3, database: true}, cause: refuseClients,
		message: `^site: .*Errors of that time are in the logs of row49_db`},
	{name: "43-leader-cannot-send", swarm: public, cause: steps(cutReceiver, create("--restart-delay 1s", "crash")),
		repair: steps(undrop("m1"), remove("shop_extra")), message: `^replicas: .*exit \(3\)`, served: true},
	{name: "44-public-link-of-leader-lost", swarm: public, cause: publicLink("m1", "down"), repair: publicLink("m1", "up"),
		message: `^gateway: The gateway of node m1 .*link with its address .*241 is down`, served: true,
		check: steps(recordsLack("m1"), remembered(".248 moved", "m1 was removed from the DNS", "became the leader"))},
	{name: "45-public-address-changed", swarm: public, cause: renumber("m2", 2, spare), repair: renumber("m2", spare, 2),
		message: `^gateway: The gateway of node m2 .*242:80.*skep.public-address`, served: true, check: recordsLack("m2")},
}
