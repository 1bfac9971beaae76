#!/usr/bin/env bash
# Builds skep and starts a swarm of three managers and two workers on this one machine. The swarm follows a repository with
# the project in scripts/demo through a good commit, a broken one and a power cut. $SKEP_MACHINES names the fleet.
set -euo pipefail
cd "$(dirname "$0")/.."
skep=$PWD/bin/skep
hosts=(manager1 manager2 manager3 worker1 worker2)
step=0

if [ "$(id -u)" != 0 ]; then
	echo "The demo makes network namespaces and containers: run it as root." >&2
	exit 1
fi
if [ -x "$skep" ] && [ -n "$("$skep" machine ls -q)" ]; then
	echo "There are machines already (see: bin/skep machine ls). Take them away first: make demo-down" >&2
	exit 1
fi
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

say() { printf '\n\033[1mStep %d of 7: %s\033[0m\n' $((++step)) "$*"; }
on() { local m=$1; shift; DOCKER_HOST=unix://$SKEP_MACHINES/$m/skep.sock "$skep" "$@"; }
inside() { "$skep" machine ssh manager1 "export GIT_CONFIG_GLOBAL=/dev/null; $1"; }
# show prints a command, and runs it on manager1.
show() { echo "\$ skep $*"; on manager1 "$@"; }
# quiet prints the output of a command only if it fails.
quiet() { "$@" >"$tmp/output" 2>&1 || { cat "$tmp/output" >&2; return 1; }; }
# await repeats a command until it succeeds, for about two minutes.
await() {
	for _ in $(seq 240); do
		"$@" >/dev/null 2>&1 && return
		sleep 0.5
	done
	echo "The demo gave up waiting for: $*" >&2
	"$@"
}
# visited runs a command while visitors request the site at all hosts, and prints how many requests failed.
visited() { { { sleep 1; "$@" >&3; sleep 1; } | "$tmp/visitors" "$tmp/ca.pem" https://shop.test/ "${addresses[@]}"; } 3>&1; }

tasks() { on manager1 service ps "$1" --filter desired-state=running --format "$2"; }
sql() { on manager1 exec shop_db.1 psql -h db -qAtc "$1"; }
# push commits a change of the Compose file. The swarm would find it within a minute; `stack redeploy` looks at once.
push() {
	echo "\$ git commit -am '$1'"
	inside "cd /run/shop && sed -i '$2' compose.yaml && git add . && git commit -qm '$1'"
}
# deploy_broken succeeds if the swarm rejects the newest commit.
deploy_broken() { ! show stack redeploy shop; }
# synced succeeds if the standby of the database is newer than a time in UTC.
synced() { [[ $(on manager1 status --format json | grep -oP '"Standby": *"\w+",\s*"At": *"\K[^"]+' -z | tr -d '\0') > $1 ]]; }
# replaced succeeds if the swarm knows that a host is down, and five tasks of the site run on the others.
replaced() {
	[ "$(on manager1 node inspect --format '{{.Status.State}}' "$1")" = down ] &&
		[ "$(tasks shop_web '{{.Node}} {{.CurrentState}}' | grep -v "^$1 " | grep -c ' Running')" = 5 ]
}
power_cut() {
	echo "\$ skep machine kill $1"
	quiet "$skep" machine kill "$1"
	await replaced "$1"
	tasks shop_web 'table {{.Name}}\t{{.Node}}\t{{.CurrentState}}'
}

say "Build skep and an image of PostgreSQL, which takes about 9 minutes on a new machine with two cores"
make --no-print-directory build
go build -o "$tmp/visitors" ./scripts/demo/visitors
images/build.sh postgres

say "Create five hosts, and join them into a swarm"
quiet "$skep" machine create "${hosts[@]}"
quiet on manager1 swarm init --advertise-addr eth0
leader=$("$skep" machine ip manager1):2377
addresses=()
for m in "${hosts[@]}"; do
	addresses+=("$("$skep" machine ip "$m"):443")
	[ "$m" = manager1 ] || quiet on "$m" swarm join --advertise-addr eth0 --token "$(on manager1 swarm join-token -q "${m%[0-9]}")" "$leader"
done
on manager1 node ls --format 'table {{.Hostname}}\t{{.Status}}\t{{.ManagerStatus}}'

say "Deploy a site and its database from git, with HTTPS from the swarm's own CA"
quiet on manager1 load -i "${SKEP_CACHE:-.cache}/images/postgres.tar"
inside 'git init -q -b main /run/shop && cd /run/shop && cat >compose.yaml' <scripts/demo/compose.yaml
inside 'cd /run/shop && git config user.name demo && git config user.email demo@shop.test'
inside 'git daemon --detach --export-all --base-path=/run /run/shop/.git'
push "Open the shop" ''
echo "\$ skep gateway enable --no-acme"
quiet on manager1 gateway enable --no-acme
show stack follow --pushers-are-admins shop "git://${leader%:*}/shop"
await on manager1 gateway ca
on manager1 gateway ca >"$tmp/ca.pem"
await sql 'create table orders as select generate_series(1, 1000) as id'
written=$(date -u +%FT%T -d '+1 second')
echo "The database has $(sql 'select count(*) from orders') orders."

say "Deploy a commit, while visitors request https://shop.test at all five hosts"
push "Release 2" 's/RELEASE: "1"/RELEASE: "2"/'
visited show stack redeploy shop

say "Deploy a broken commit, whose server listens where no visitor can reach it"
push "Listen on localhost" 's/":80"/"127.0.0.1:80"/'
visited deploy_broken
show stack history shop

say "Cut the power of the database's host. Visitors try the next address, as browsers do"
echo "Waiting for the standby, to which the database is copied each minute"
await synced "$written"
lost=$(tasks shop_db '{{.Node}}')
visited power_cut "$lost"
show status || true # its exit code reports the lost host

say "Bring the database back from its standby"
show node recover --yes "$lost"
await sql 'select 1'
orders=$(sql 'select count(*) from orders')
echo "The database runs on $(tasks shop_db '{{.Node}}'), and has $orders orders."
[ "$orders" = 1000 ]

cat <<TEXT

The swarm keeps running. Open its dashboard, and bring the host back:

  export PATH=${skep%/*}:\$PATH
  eval \$(skep machine env manager1)    # skep and docker now talk to manager1
  skep dashboard                       # prints a link that signs you in
  skep machine start $lost
  curl -k --resolve shop.test:443:${leader%:*} https://shop.test

Take it all away again with: make demo-down
TEXT
