# shellcheck shell=bash disable=SC2154 # the test sets the variables
# What every released build could store, typed with its own command line at the manager m1:
# containers, images, volumes, networks, and all that a swarm keeps. $images is the folder of
# images, $hub a registry on this host.
set -euo pipefail

skep load -q -i "$images/busybox.tar"
skep tag busybox "$hub/pulled:1"
skep push "$hub/pulled:1" >/dev/null
skep rmi "$hub/pulled:1"
skep pull -q "$hub/pulled:1"
skep tag busybox tagged:1
skep import "$images/busybox.tar" imported:1
skep import "$images/busybox.tar" unused:1

skep network create --subnet 172.30.0.0/24 --ip-range 172.30.0.128/25 --gateway 172.30.0.1 --aux-address router=172.30.0.2 \
	--label kind=plain --opt com.docker.network.driver.mtu=1400 --opt com.docker.network.bridge.name=plain0 plain
skep network create --internal inner
skep volume create --label kind=plain data
skep volume create --opt type=tmpfs --opt device=tmpfs --opt o=size=1m,mode=700 memory

skep run -d --name all --hostname all --domainname example.org --env A=b --label kind=all --annotation org.example=x \
	--workdir /tmp --cap-add NET_ADMIN --cap-drop MKNOD --security-opt no-new-privileges --ulimit nofile=100:200 \
	--memory 64m --memory-reservation 32m --cpus 0.5 --cpu-shares 512 --pids-limit 50 --oom-score-adj 100 --group-add 20 \
	--shm-size 1m --tmpfs /scratch:size=1m --sysctl net.ipv4.ip_unprivileged_port_start=0 --init --stop-signal INT --stop-timeout 3 \
	--restart always --health-cmd 'test -e /tmp/well' --health-interval 15s --health-timeout 5s --health-retries 3 \
	--log-driver local --log-opt max-size=1m --log-opt max-file=2 \
	--network plain --ip 172.30.0.200 --network-alias other --mac-address 02:42:ac:1e:00:c8 --dns 172.30.0.1 --dns-search example.org \
	--dns-option ndots:1 --add-host friend:10.1.2.3 --volume data:/data --volume /etc:/host:ro --mount type=volume,source=memory,target=/memory \
	--publish 8090:80 --publish 127.0.0.1:8091:81/udp --expose 82 \
	busybox sh -c 'echo in the log; echo kept >/data/file; echo changed >/changed; touch /tmp/well; exec sleep 1000000'
skep run -d --name page --publish 8081:80 --publish 8081:80/udp --restart unless-stopped skep/whoami
skep run -dit --name terminal busybox sh
skep run -d --name paused busybox sleep 1000000
skep pause paused
skep run --name ended --restart on-failure:1 busybox sh -c 'echo changed >/changed; echo to the end; exit 3' || [ $? = 3 ]
skep run -d --name stopped --volume /anonymous busybox sh -c 'echo kept >/anonymous/file; exec sleep 1000000'
skep stop -t 0 stopped
skep create --name made --read-only --user 1000:1000 --entrypoint echo tagged:1 made
skep create --name ofimported imported:1 true
skep run -d --name guest --network container:all busybox sleep 1000000
skep run -d --name onhost --network host --pid host --ipc host --uts host busybox sleep 1000000
skep run -d --name alone --network none --privileged busybox sleep 1000000
skep run -d --name two --network inner busybox sleep 1000000
skep network connect --alias second --ip 172.30.0.201 plain two
skep run -d --name pulled "$hub/pulled:1" sleep 1000000

skep node update --label-add kind=node m2
skep swarm update --task-history-limit 3 --dispatcher-heartbeat 20s --cert-expiry 2000h
printf 'the secret' | skep secret create --label kind=secret secret -
printf 'the config' | skep config create --label kind=config config -
skep network create --driver overlay --attachable --subnet 10.20.0.0/24 --gateway 10.20.0.1 --label kind=overlay \
	--opt com.docker.network.driver.mtu=1400 overlay
skep run -d --name member --network overlay --network-alias plainly busybox sleep 1000000
skep service create --detach --name full --replicas 2 --label kind=service --container-label kind=task --env A=b \
	--hostname '{{.Node.Hostname}}-{{.Task.Slot}}' --host friend:10.1.2.3 --dns 172.30.0.1 --dns-search example.org --dns-option ndots:1 \
	--workdir /tmp --tty --stop-signal INT --stop-grace-period 3s --init --cap-add NET_ADMIN --cap-drop MKNOD --ulimit nofile=100:200 \
	--sysctl net.ipv4.ip_unprivileged_port_start=0 --health-cmd true --health-retries 4 \
	--health-interval 20s --health-start-period 1m --health-start-interval 1s \
	--log-driver json-file --log-opt max-size=1m --mount type=volume,source=served,target=/served,volume-label=kind=served \
	--mount type=tmpfs,target=/scratch,tmpfs-size=1048576 --secret source=secret,target=given,uid=1,gid=2,mode=0400 \
	--config source=config,target=/given,mode=0444 --network name=overlay,alias=fully --endpoint-mode vip \
	--publish published=8092,target=80 --publish published=8093,target=80,mode=host \
	--constraint node.labels.kind!=none --placement-pref spread=node.labels.kind --replicas-max-per-node 1 \
	--limit-cpu .5 --limit-memory 64m --limit-pids 50 --reserve-cpu .01 --reserve-memory 16m \
	--restart-condition on-failure --restart-delay 1s --restart-max-attempts 5 --restart-window 1m \
	--update-parallelism 2 --update-delay 1s --update-monitor 1s --update-order start-first --update-failure-action rollback --update-max-failure-ratio .1 \
	--rollback-parallelism 2 --rollback-delay 1s --rollback-monitor 1s --rollback-order stop-first --rollback-failure-action continue \
	"$hub/pulled:1" sh -c 'echo in the log; echo kept >/served/file; exec sleep 1000000'
skep service create --detach --name every --mode global --endpoint-mode dnsrr --network overlay --user 1000 --read-only \
	--stop-grace-period 1s "$hub/pulled:1" sleep 1000000
skep service create --detach --name changed --label before=yes "$hub/pulled:1" sleep 1000000
skep service update --detach --label-rm before --label-add after=yes changed
skep service create --detach --name none --replicas 0 --with-registry-auth "$hub/pulled:1" sleep 1000000
cat >"$dir/stack.yaml" <<END
version: "3.8"
services:
  one:
    image: $hub/pulled:1
    command: [sleep, "1000000"]
    secrets: [own]
    configs: [{source: own, target: /own}]
    networks: [own]
    volumes: ["kept:/kept"]
    deploy: {labels: {kind: stack}}
secrets: {own: {file: ./stack.yaml}}
configs: {own: {file: ./stack.yaml}}
networks: {own: {driver: overlay}}
volumes: {kept: {labels: {kind: stack}}}
END
skep stack deploy --detach -c "$dir/stack.yaml" stack
