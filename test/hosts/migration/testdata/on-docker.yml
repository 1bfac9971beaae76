# Lets the reference application run on a Docker whose kernel has no IPVS, and with its images on one node each.
x-on-a: &on-a
  endpoint_mode: dnsrr
  placement: {constraints: [node.hostname == a]}

services:
  web:
    ports: [{published: 8070, target: 80, mode: host}]
    healthcheck: {interval: 1s}
    deploy: *on-a
  worker:
    deploy: *on-a
  nightly:
    deploy: {mode: replicated, replicas: 0} # the files of Docker 20.10 have no jobs
  db:
    healthcheck: {interval: 1s}
    deploy: {endpoint_mode: dnsrr}
