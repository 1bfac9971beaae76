# shellcheck shell=bash disable=SC2154 # the test sets the variables
# What the release 7109e26 (1.0.0) could store beside that of all.sh.
# $acme has the flags for the test's CA, and $issuer is its OpenID provider, with the certificate $dir/own.pem.
set -euo pipefail

source "$(dirname "$0")/cd4ab64.sh"

skep access enable --name swarm.example.test --keep-log 100h
skep access create operator --role operate --stack stack --host-path /srv/stack --expires 720h --no-context --dir "$dir/operator" >/dev/null
skep access create oncall --role logs --label kind=service --no-context >/dev/null
printf 'the password' | skep access password --password-stdin oncall
printf 'the secret' | skep access oidc --issuer "$issuer" --ca "$dir/own.pem" --client-id skep --client-secret-stdin \
	--groups-claim teams
skep access create team --group shop --role read --stack stack
skep access socket --role read --stack stack "$(dirname "${DOCKER_HOST#unix://}")/read.sock"

# shellcheck disable=SC2086 # several flags
skep gateway enable --email ops@example.test --trusted-proxies 192.0.2.0/24 $acme
cat "$dir/own.pem" "$dir/own.key" | skep secret create --label skep.gateway.certificate=true certificate -
skep service create --detach --no-resolve-image --name ordered --host ordered.example.test --http-sticky=true skep/whoami
skep service create --detach --no-resolve-image --name private --host local.example.test --host own.example.test --http-tls local skep/whoami

skep service create --detach --name leap --schedule '0 3 29 2 *' --time-zone Europe/Berlin --schedule-late 2h \
	"$hub/pulled:1" echo run by hand
skep job run -q leap
skep service create --detach --name often --schedule '@every 5s' --schedule-overlap replace "$hub/pulled:1" echo run in time
until skep job history often | grep -c complete; do sleep 1; done
skep job pause often

for hook in true 'sh -c "echo no migration; false"'; do
	name=hook-${hook%% *}
	skep service create --quiet --name "$name" --init --update-monitor 100ms "$hub/pulled:1" sleep 1000000
	skep service update --quiet --env-add A=b --pre-update "$hook" --post-update true --hook-timeout 5m "$name" || [ "$hook" != true ]
done
skep service create --detach --name following --follow=1h --follow-age 1h --follow-window '02:00-05:00 Europe/Berlin' \
	"$hub/pulled:1" sleep 1000000
skep service create --detach --name scaled --scale 1..3 --scale-cpu 90% --reserve-cpu .05 "$hub/pulled:1" sleep 1000000
