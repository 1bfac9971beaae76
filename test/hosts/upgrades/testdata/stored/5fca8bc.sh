# shellcheck shell=bash disable=SC2154 # the test sets the variables
# What the release 5fca8bc (1.2.0) could store beside that of all.sh.
# $repo is an empty directory, which the SSH server with the files in $sshd serves as $repo_url. $knot is the name server
# of a.test, with the key in the file $tsig. $float is a free address.
set -euo pipefail

echo 'the first passphrase' >"$dir/passphrase"
passphrase="--passphrase-file $dir/passphrase" source "$(dirname "$0")/da96f4e.sh"

skep secret create tsig "$tsig"
skep gateway update --dashboard-name ui.example.test --float "$float" \
	--records www.a.test --records-ttl 1s --dns rfc2136 --dns-secret tsig --dns-server "$knot" --dns-resolver "$knot"
skep swarm update --reboot-window 'Sun 03:00-05:00 Europe/Berlin'

# A sealed stack with values, which follows git and has a preview.
cd "$repo"
printf 'FROM %s\nCOPY index.html /www/\n' "$hub/pulled:1" >Dockerfile
echo first >index.html
cat >compose.yaml <<END
services:
  web:
    build: .
    command: [busybox, httpd, -f, -h, /www]
    stop_signal: SIGKILL
    ports: ["127.0.0.1:8080:80"]
    env_file: .env
    secrets: [token]
    deploy: {update_config: {monitor: 100ms}}
secrets: {token: {file: token}}
END
if [ "${0##*/}" = 5fca8bc.sh ]; then # later releases hold the first commit with a variable that is not set
	# shellcheck disable=SC2016 # Compose expands it
	sed -i 's/^    env_file:/    hostname: web${UNSET}\n&/' compose.yaml
fi
git init -q -b main
git config user.name test
git config user.email test@example.test
git add .
git commit -q -m first
git branch feature/cart
printf live >"$dir/live"
printf trial >"$dir/trial"
skep stack seal shop --host-name shop.example.test --port 8096 --address 10.99.0.7 --registry "$hub" --image busybox \
	--memory 512m --cpus 1
skep stack set shop --host-name shop.example.test --http-service web:80 MODE=production --secret "token=$dir/live"
skep stack set --previews shop MODE=preview --secret "token=$dir/trial"
skep stack follow --detach shop "$repo_url" --host-key "$(ssh-keygen -lf "$sshd/host.pub" | cut -d' ' -f2)" \
	--forge gitea --forge-url "$issuer" --ca-cert "$dir/own.pem" --token-file "$dir/live" |
	grep -o 'ssh-ed25519 .*' >"$sshd/user.pub"
skep stack follow shop --branch main --previews 'feature/*' --preview-domain preview.example.test --preview-login oncall

# A Compose project that expires, with uploaded files, a seed and two revisions.
mkdir -p "$dir/project/"{conf,seed,site}
cd "$dir/project"
echo seeded >seed/file
cat >compose.yaml <<END
# The machines see ./site, so it needs the choice that it would otherwise get by itself.
x-skep: {paths: {./conf: files, ./site: files, ./seed: seed}}
services:
  static: &static
    image: $hub/pulled:1
    command: [sleep, "1000000"]
    stop_signal: SIGKILL
    volumes: ["./conf:/conf"]
    deploy: {update_config: {monitor: 100ms}}
  app:
    <<: *static
    container_name: application
    shm_size: 1m
    volumes: ["./conf:/conf", "./seed:/seed", "./site:/site"]
    deploy: {labels: {skep.one-node: "true", skep.share-data: "true"}, update_config: {monitor: 100ms}}
END
for text in first second; do
	echo $text | tee conf/file >site/page.html
	skep stack deploy --quiet --expires 3d project
done
skep exec project_app sh -c 'echo written >>/seed/file; echo before >/site/upload'

skep service create --quiet --name hook-first --init --update-monitor 100ms --pre-update true --hook-on-create \
	"$hub/pulled:1" sleep 1000000
skep service create --detach --name limited --schedule '0 3 29 2 *' --timezone Asia/Tokyo --job-timeout 1h "$hub/pulled:1" true
skep service update --detach --backup-timeout 1h --backup-load-command cat data_dumped

skep backup target update --min-keep daily=3 --new-passphrase-file "${passphrase##* }" share
skep backup run
