#!/bin/sh
# compose-units.sh PLUGINS: runs two Compose projects from systemd units: shop detached, and blog in the foreground. In each,
# db needs a moment to listen, and app notes it in the file `early` if it starts before. Nothing has a restart policy.
set -eu
mkdir -p /etc/project /usr/local/lib/docker
ln -sfn "$1" /usr/local/lib/docker/cli-plugins
cat >/etc/project/compose.yml <<'END'
services:
  db:
    image: busybox
    command: sh -c 'sleep 3; httpd -f -h /v'
    stop_signal: KILL
    volumes: [/v/anonymous, named:/v/named]
    healthcheck: {test: nc 127.0.0.1 80 </dev/null, interval: 1s, retries: 100}
  app:
    image: busybox
    command: sh -c 'nc -w 5 db 80 </dev/null || touch /named/early; sleep 1d'
    stop_signal: KILL
    volumes: [named:/named]
    networks: [default, front]
    depends_on: {db: {condition: service_healthy}}
volumes: {named: {}}
networks: {front: {}}
END

# unit PROJECT FLAGS SETTING…
unit() {
	compose="/usr/local/bin/docker compose -f /etc/project/compose.yml -p $1" name=$1.service flags=$2
	shift 2
	printf '%s\n' '[Unit]' Requires=docker.service After=docker.service '[Service]' StandardOutput=append:/var/lib/systemd.log \
		"ExecStart=$compose up --pull never $flags" "ExecStop=$compose down" "$@" >"/etc/systemd/system/$name"
	ln -s "../$name" /etc/systemd/system/server.target.wants
}
unit shop -d Type=oneshot RemainAfterExit=yes
unit blog '' Restart=always
# Only its script shows that this unit uses Docker.
printf '%s\n' '#!/bin/sh' '  docker version' 'exec sleep 1d' >/etc/project/start
printf '%s\n' '[Service]' 'ExecStart=/bin/sh /etc/project/start' >/etc/systemd/system/wrapped.service
systemctl daemon-reload
systemctl start shop.service blog.service wrapped.service
