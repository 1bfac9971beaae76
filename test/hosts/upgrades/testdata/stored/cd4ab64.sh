# shellcheck shell=bash disable=SC2154 # the test sets the variables
# What the release cd4ab64 could store beside that of all.sh.
set -euo pipefail

mkdir "$dir/context"
printf 'FROM busybox\nRUN --mount=type=cache,target=/cache echo built >/built\nLABEL made=here\n' >"$dir/context/Dockerfile"
skep build -q -t built:1 "$dir/context"
skep run -d --name ofbuilt built:1 sleep 1000000
skep commit -c 'ENV A=b' ofbuilt committed:1
skep create --name ofnameless committed:1 true
skep commit -c 'ENV A=c' ofbuilt committed:1 # the first has no name now

skep network create --ipv6 --subnet fd00:30::/64 --subnet 172.31.0.0/24 six
skep network create --driver ipvlan --opt parent=eth0 --subnet 172.29.0.0/24 line || true # not every kernel has it
skep network create --config-only --subnet 172.28.0.0/24 form
skep run -d --name insix --network name=six,alias=sixth,driver-opt=com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.log_martians=0 \
	--publish 8094:80 --restart unless-stopped \
	--log-driver json-file --log-opt compress=true --log-opt max-size=1m --log-opt max-file=2 skep/whoami
skep update --memory 32m --memory-swap 32m --restart always insix
skep run -d --name well --health-cmd true --health-start-interval 1s --label skep.restart.unhealthy=true busybox sleep 1000000

skep network create --driver overlay --opt encrypted --subnet 10.21.0.0/24 --aux-address router=10.21.0.9 sealed
skep network create --driver overlay --ipv6 --attachable --subnet 10.22.0.0/24 --subnet fd00:22::/64 wide
printf 'for {{.Service.Name}}' | skep secret create --template-driver golang template -
printf 'for {{.Service.Name}}' | skep config create --template-driver golang template -
skep service create --detach --name web2 --replicas 2 --network name=wide,alias=broad --network sealed --publish 8095:80 \
	--secret template --config source=template,target=/template --label skep.publish.sources=0.0.0.0/0 --label skep.unready.grace=1m \
	--label skep.restart.backoff=5m --label skep.ip=10.22.0.50 --label skep.affinity=source --container-label skep.labels.templates=true skep/whoami
skep service create --detach --name fenced --label skep.fence=30s --label skep.secret.env=WORD=secret --secret secret "$hub/pulled:1" sleep 1000000
# Rebalancing never stops the only task of a service, so this one stays where it is.
skep service create --detach --name canary --network wide --label skep.weight=web2=10 --label skep.rebalance=1 skep/whoami
skep service create --detach --name job --mode replicated-job --replicas 2 --max-concurrent 1 --restart-condition none "$hub/pulled:1" true
skep service create --detach --name jobs --mode global-job --restart-condition none "$hub/pulled:1" true
skep service create --detach --name given --generic-resource gpu=1 "$hub/pulled:1" sleep 1000000
sed -i '0,/kind: stack/s//kind: again/' "$dir/stack.yaml"
skep stack deploy --detach -c "$dir/stack.yaml" stack
skep swarm ca --rotate --detach >/dev/null
skep registry start >/dev/null
skep tag busybox localhost:5000/own:1
skep push -q localhost:5000/own:1
skep service create --detach --name own localhost:5000/own:1 sleep 1000000
