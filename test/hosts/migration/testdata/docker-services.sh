#!/bin/sh
# docker-services.sh REGISTRY: creates services with many options, and containers, on a manager of Docker. The nodes are
# a, b and c. Whatever has the volume at /v notes its start there, and leaves the file `both` if another starts beside it.
set -eu
exec >/dev/null
registry=$1
# shellcheck disable=SC2016 # the container's shell expands it
hold='me=$(cat /proc/sys/kernel/random/uuid); echo $me >>/v/starts; while sleep 0.5; do tail -1 /v/starts | grep -q $me || touch /v/both; done'
create() { docker service create -d --no-resolve-image --stop-signal KILL --name "$@"; }
idle() { create "$@" busybox sleep 1d; }
# Docker refuses an update as "out of sequence" if it has just changed the object itself, as when it attaches a network.
retry() { for _ in 1 2 3 4 5 6 7 8 9; do "$@" && return; sleep 1; done; "$@"; }

retry docker node update --label-add zone=east b
retry docker swarm update --task-history-limit 3 --snapshot-interval 40
docker network create -d overlay --attachable --subnet 10.55.0.0/24 --label team=a back
docker network create -d overlay --internal --opt com.docker.network.driver.mtu=1400 inner
docker network create --subnet 172.30.0.0/24 lan
for i in 1 2 3; do printf 'secret %s\n\0\377' $i | docker secret create --label n=$i s$i -; done
echo 'on {{.Node.Hostname}}' | docker config create --template-driver golang page -

create keeper --constraint node.hostname==c --mount src=kept,dst=/v busybox sh -c "$hold"
create slots --constraint node.hostname==b --replicas 2 --mount 'src=slot{{.Task.Slot}},dst=/v' busybox sh -c "$hold"
create slow --constraint node.hostname==c --mount src=slow,dst=/v --stop-signal TERM --stop-grace-period 1m \
	busybox sh -c 'trap "[ -e /v/clean ] || sleep 16; touch /v/clean; exit" TERM; sleep 1d & wait'
create mesh -p 8081:80 -p 81 busybox httpd -f -h /etc
idle secrets --secret s1 --secret src=s2,target=two,uid=5,gid=6,mode=0400 --config src=page,target=/page
idle everywhere --mode global --network name=back,alias=all --endpoint-mode dnsrr
idle limits --limit-memory 64m --reserve-memory 8m --limit-cpu 0.5 --limit-pids 50 --ulimit nofile=100:200
idle person --user 5:6 --group 7 --workdir /tmp --hostname '{{.Service.Name}}' --env 'A=$ "é"' --env EMPTY= --tty --init --read-only
idle names --dns 127.0.0.1 --dns-search example.test --dns-option ndots:2 --host db:10.1.1.1 --network inner --network back
idle kernel --cap-add NET_ADMIN --cap-drop MKNOD --sysctl net.core.somaxconn=99
idle mounts --mount type=bind,src=/etc/hostname,dst=/host,ro --mount type=tmpfs,dst=/t,tmpfs-size=1m \
	--mount src=memory,dst=/m,volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-label=l=1
idle healthy --health-cmd 'echo a | grep a' --health-interval 1s --health-retries 5
idle by-id --constraint "node.id==$(docker node inspect -f '{{.ID}}' b)" --placement-pref spread=node.labels.zone
idle on-host --network host --log-driver json-file --log-opt max-size=1m --label a=1 --container-label b=2
idle updates --replicas 0 --update-order start-first --update-delay 3s --update-failure-action rollback --rollback-parallelism 2 \
	--restart-condition on-failure --restart-max-attempts 2 --restart-window 1m --stop-grace-period 1m --replicas-max-per-node 1
create once --mode replicated-job --constraint node.hostname==c --mount src=once,dst=/v busybox sh -c 'echo run >>/v/runs'

echo word | docker login -u team --password-stdin "$registry"
for name in private vanished; do
	docker commit "$(docker create --label "name=$name" --name maker busybox sleep 1d)" "$registry/$name:1"
	docker rm maker
	docker push -q "$registry/$name:1"
	docker service create -d --with-registry-auth --stop-signal KILL --constraint node.hostname==a --name $name "$registry/$name:1"
done
docker logout "$registry"

docker run -d --name plain --restart unless-stopped --stop-signal KILL --network lan --ip 172.30.0.9 -p 8082:80 -e A=1 -v /v \
	--memory 64m busybox sh -c "httpd -h /v; $hold"
docker network connect --alias other back plain
docker run -d --name beside --stop-signal KILL --network container:plain --volumes-from plain:ro busybox sleep 1d
docker create --name stopped -v named:/n busybox true
