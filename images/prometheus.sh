# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# prometheus: the server, which stores its samples in /prometheus.
fetch bookworm prometheus
put /usr/bin/prometheus /usr/share/prometheus/web/templates # without them, its first page answers 500
tags="prometheus:latest"
config='{"Entrypoint":["/usr/bin/prometheus"],"Volumes":{"/prometheus":{}},
"Cmd":["--config.file=/etc/prometheus/prometheus.yml","--storage.tsdb.path=/prometheus"]}'
