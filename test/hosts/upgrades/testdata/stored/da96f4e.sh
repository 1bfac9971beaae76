# shellcheck shell=bash disable=SC2154 # the test sets the variables
# What the release da96f4e (1.1.0) could store beside that of all.sh.
# $share is a directory that all machines see, and $passphrase the flag for a target. $inbox receives alerts. $plugin has
# the files of a log plugin, which writes to the directory $logs.
set -euo pipefail

source "$(dirname "$0")/7109e26.sh"

skep alert add --no-test --logs all "$inbox/all"
skep alert add --no-test --type slack --stack stack team "$inbox/team"
skep alert mute --for 8h stack

skep plugin create "$hub/logs:1" "$plugin"
skep plugin push "$hub/logs:1" >/dev/null
skep plugin rm "$hub/logs:1"
skep plugin install --nodes --grant-all-permissions --alias logs "$hub/logs:1" TOKEN=stored "shared.source=$logs"

mkdir "$dir/data"
printf 'FROM busybox\nRUN echo built >/built\n' >"$dir/data/Dockerfile"
cat >"$dir/data/compose.yaml" <<END
x-holder: &holder
  image: $hub/pulled:1
  command: [sleep, "1000000"]
  stop_signal: SIGKILL
  deploy: {labels: {skep.keep-data: "true"}, update_config: {monitor: 100ms}}
services:
  db:
    build: .
    command: [sleep, "1000000"]
    stop_signal: SIGKILL
    volumes: ["db:/data"]
    deploy: {labels: {skep.keep-data: "true", skep.backup: "@yearly"}, update_config: {monitor: 100ms}}
  idle: {<<: *holder, volumes: ["idle:/data"]}
  moved: {<<: *holder, volumes: ["moved:/data"]}
  anonymous: {<<: *holder, volumes: ["named:/named", /data]}
  dumped:
    <<: *holder
    command: [sh, -c, "hostname; exec sleep 1000000"]
    logging: {driver: logs, options: {file: lines}}
    deploy: {labels: {skep.backup: "@yearly", skep.backup.command: echo the dump}, update_config: {monitor: 100ms}}
volumes: {db: , idle: , moved: , named: }
END
skep stack deploy --quiet -c "$dir/data/compose.yaml" data
for service in db idle moved anonymous; do
	skep exec "data_$service.1" sh -c "echo $service >/data/file"
done
skep service scale --detach data_idle=0
skep volume move data_moved "$(skep service ps --format '{{.Node}}' data_moved | grep -q m2 && echo m3 || echo m2)"

# shellcheck disable=SC2086 # a flag and its value
skep backup target add $passphrase --schedule @yearly --check @yearly share "$share"
skep backup run
