# What the page has to show, with long names.
x-common: &common
  image: busybox
  stop_grace_period: 0s

services:
  storefront:
    <<: *common
    command:
      - sh
      - -c
      - >-
        mkdir -p /www/cgi-bin && cd /www && echo open >index.html &&
        printf '#!/bin/sh\necho Status: 500 Broken; echo' >cgi-bin/fail && chmod +x cgi-bin/fail && exec httpd -f
    environment:
      DATABASE_URL: postgres://shop:${WORD}@orders/shop
    deploy:
      resources: {limits: {memory: 128M}}
      labels:
        skep.http.host: www.a-rather-long-name-for-a-corner-shop.example.com,late.a-rather-long-name-for-a-corner-shop.example.com

  orders:
    <<: *common
    command: sh -c 'echo 42 >/data/orders; exec sleep 1000'
    volumes: [orders_and_invoices_since_the_shop_was_opened:/data]
    deploy:
      placement: {constraints: [node.hostname==m1]}
      labels: {skep.backup: "0 3 29 2 *"}

  nightly:
    <<: *common
    command: echo done
    deploy:
      mode: replicated-job
      labels: {skep.schedule: "0 4 29 2 *"}

  payments:
    <<: *common
    command: sh -c 'echo starting; echo "panic:" "no <b>database</b> at /var/run/a/very/long/path/that/leads/nowhere/at/all.sock"; exit 3'
    deploy:
      restart_policy: {delay: 1h}

volumes:
  orders_and_invoices_since_the_shop_was_opened:
