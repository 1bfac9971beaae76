# shellcheck shell=bash
# What the release 0adf334 took and later ones refuse: each option of this service.
set -euo pipefail

skep service create --detach --name old --replicas 0 --network host --publish 8199:80 --limit-cpu .2 --reserve-cpu .5 \
	--hostname "$(printf 'h%.0s' {1..70})" skep/whoami
