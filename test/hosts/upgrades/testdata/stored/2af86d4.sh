# shellcheck shell=bash disable=SC2154 # the test sets the variables
# What the release 2af86d42 (1.3.0) could store beside that of all.sh.
set -euo pipefail

source "$(dirname "$0")/5fca8bc.sh"

skep gateway update --domain apps.example.test

# A draft, which the dashboard creates, and a paused source.
source=$(printf '{"URL": "%s", "HostKey": "%s"}' "$repo_url" "$(ssh-keygen -lf "$sshd/host.pub" | cut -d' ' -f2)")
skep stack seal draft
curl -sSf --unix-socket "${DOCKER_HOST#unix://}" -H 'Content-Type: application/json' -d "$source" http://localhost/skep/stacks/draft/draft |
	grep -o 'ssh-ed25519 [^"]*' >>"$sshd/user.pub"
until skep stack follow | grep -c '^shop .* served'; do sleep 1; done
skep stack pause shop

# A sealed stack with doors, whose service gains a volume. The volume gets the service's host name as a label.
mkdir "$dir/vault"
cd "$dir/vault"
cat >compose.yaml <<END
x-skep: {generate: [PASSWORD]}
services:
  app:
    image: $hub/pulled:1
    command: [sleep, "1000000"]
    stop_signal: SIGKILL
    environment: {PASSWORD: "\${PASSWORD}"}
    deploy: {placement: {constraints: [node.hostname==m1]}, update_config: {monitor: 100ms}}
END
skep stack seal vault --registry "$hub" --service web2:80 --address 10.99.0.8:5432
skep stack deploy --quiet vault
printf '    volumes: ["uploads:/uploads"]\nvolumes: {uploads: }\n' >>compose.yaml
sed -i 's/deploy: {/&labels: {skep.keep-data: "true"}, /' compose.yaml
skep stack deploy --quiet vault
[ "${0##*/}" != 2af86d4.sh ] || skep volume inspect vault_uploads | grep com.docker.swarm.hostname
skep exec vault_app sh -c 'echo "$(hostname) $PASSWORD" >/uploads/file'

# A stack with the former names of labels. Its second revision has a migration with a backup before it, leaves a volume
# behind, and keeps what is written to an uploaded folder.
mkdir -p "$dir/blog/public"
cd "$dir/blog"
echo first | tee public/changed public/removed >public/edited
cat >compose.yaml <<END
x-skep: {paths: {./public: files}} # see 5fca8bc.sh; a folder that was uploaded stays so without it
x-holder: &holder
  image: $hub/pulled:1
  command: [sleep, "1000000"]
  stop_signal: SIGKILL
services:
  web:
    <<: *holder
    volumes: ["./public:/public"]
    deploy: {update_config: {monitor: 100ms}}
  db:
    <<: *holder
    volumes:
      - db:/data
      - left:/left
    deploy:
      update_config: {monitor: 100ms}
      labels:
        skep.keep-data: "true"
        skep.backup: "@yearly"
        skep.backup.pause: 20s
        skep.hook.pre-update: "true"
  nightly:
    <<: *holder
    command: ["true"]
    deploy:
      mode: replicated-job
      labels: {skep.schedule: "0 3 29 2 *", skep.schedule.zone: Asia/Tokyo}
volumes: {db: , left: }
END
skep stack deploy --quiet blog
skep exec blog_db sh -c 'echo before the migration >/data/file; echo left behind >/left/file'
sed -i '1d; /left:\/left/d; s/20s/25s/; s|Asia/Tokyo|Asia/Seoul|' compose.yaml
skep stack deploy --quiet blog
skep exec blog_db sh -c 'echo after the migration >/data/file'
skep exec blog_web sh -c 'echo written | tee /public/added >/public/edited'
