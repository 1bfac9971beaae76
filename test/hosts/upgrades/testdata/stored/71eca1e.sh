# shellcheck shell=bash disable=SC2154,SC2016 # the test sets the variables, and Compose and containers expand the others
# What the release 71eca1eb (1.4.0) could store beside that of all.sh.
set -euo pipefail

# skep runs a command of an earlier script in the spelling of this release.
skep() {
	case "$1 ${2:-}" in
	'alert add') set -- alert receiver add "${@:3}" ;;
	'access oidc') set -- access oidc enable "${@:3}" ;;
	'registry start') set -- registry enable "${@:3}" ;;
	'stack deploy')
		set -- stack deploy --yes "${@:3}"
		if [ "${*: -1}" = blog ]; then
			sed -i 's/skep.backup.pause/skep.backup.freeze-timeout/; s/skep.schedule.zone/skep.timezone/' compose.yaml
		fi
		;;
	esac

	local word words=()
	for word; do
		case $word in
		--ca | --acme-ca) word+=-cert ;;
		--host) word=--http-host ;;
		--time-zone) word=--timezone ;;
		esac
		words+=("$word")
	done
	command skep "${words[@]}"
}
source "$(dirname "$0")/2af86d4.sh"
unset -f skep

# project NAME enters a new folder, and writes its Compose file: the standard input after an anchor for services.
project() {
	mkdir "$dir/$1"
	cd "$dir/$1"
	cat >compose.yaml <<END
x-holder: &holder
  image: $hub/pulled:1
  command: [tail, -f, /dev/null]
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 100ms}}
END
	cat >>compose.yaml
}

# A commit that is blocked, since its variable is not set.
cd "$repo"
git checkout -q -b held
cat >compose.yaml <<END
services:
  app:
    image: $hub/pulled:1
    command: [tail, -f, /dev/null]
    stop_signal: SIGKILL
    hostname: app\${UNSET}
    deploy: {update_config: {monitor: 100ms}}
END
git commit -q -am held
git checkout -q main
skep stack seal held --registry "$hub"
skep stack follow --detach held "$repo_url" --branch held --host-key "$(ssh-keygen -lf "$sshd/host.pub" | cut -d' ' -f2)" |
	grep -o 'ssh-ed25519 .*' >>"$sshd/user.pub"
skep stack follow --detach --branch held held
skep access create confined --role operate --stack held --no-context >/dev/null

# A stack with data, a standby, and revisions of the causes that need no other stack.
project notes <<'END'
services:
  db:
    <<: *holder
    environment: {VERSION: first, MODE: "${MODE}"}
    volumes: ["db:/data"]
    deploy:
      update_config: {monitor: 1s}
      labels: {skep.hook.post-copy: "rm -f /data/personal"}
volumes: {db: }
END
skep stack set notes MODE=first
skep stack deploy --quiet notes
skep exec notes_db sh -c 'echo first >/data/file; echo an address >/data/personal'
skep stack set --apply notes MODE=second
skep stack restart notes
printf 'services: {db: {command: ["false"]}}\n' >broken.yaml
skep stack deploy --quiet -c compose.yaml -c broken.yaml notes && exit 1
sed -i 's/VERSION: first/VERSION: second/; s/labels: {/&skep.hook.pre-update: "true", /' compose.yaml
skep stack deploy --quiet notes
skep stack rollback --quiet --data --yes notes

# A promotion, a cleaned copy into that stack, an isolated copy, and a restore check.
skep stack set promoted MODE=promoted
skep stack promote --yes notes promoted
skep stack copy --yes notes promoted
skep stack copy --yes notes rehearsal
skep backup check notes

# A migration whose restore point is still unused, and a pending value.
skep stack deploy --quiet notes
skep exec notes_db sh -c 'echo second >/data/file'
skep stack set notes MODE=pending

# Two databases in containers, of which one is moved to a volume.
project layer <<'END'
services: {app: *holder}
END
for stack in kept loose; do
	skep stack deploy --quiet $stack
	skep exec ${stack}_app sh -c 'mkdir /db; printf "SQLite format 3\0\2\0%1006s" >/db/app.sqlite3'
done
skep stack keep kept

# A stack that is removed, and one that is purged. Each had a value.
project ended <<'END'
services: {app: {<<: *holder, environment: {MODE: "${MODE}"}}}
END
for stack in removed purged; do
	skep stack set $stack MODE=$stack
	skep stack deploy --quiet $stack
done
skep stack rm removed
skep stack rm --purge --yes purged

# A site with settings and a failed request, which is under maintenance.
project wiki <<'END'
services:
  web:
    <<: *holder
    command: [sh, -c, "echo $$VERSION $$MODE >/tmp/index.html; exec httpd -f -h /tmp"]
    environment: {VERSION: "${VERSION:-first}", MODE: "${MODE:-none}"}
    deploy:
      update_config: {monitor: 100ms}
      labels: {skep.http.host: "${SITE:-wiki}.example.test", skep.http.port: "80", skep.http.tls: local}
END
skep stack deploy --quiet wiki
skep stack set wiki --host-name-add www.wiki.example.test --main-host-name wiki.example.test
skep service scale wiki_web=2
address=$(skep node inspect m1 --format '{{.Status.Addr}}')
curl -sSk --resolve "wiki.example.test:443:$address" -H 'X-Request-Id: stored' -X PATCH https://wiki.example.test/edit
echo 'back soon' >page.html
skep stack maintenance --page page.html wiki on
