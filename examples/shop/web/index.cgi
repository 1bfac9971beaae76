#!/bin/sh
password=$(cat /run/secrets/db_password)
case $HTTP_USER_AGENT in skep-*) n=0 ;; *) n=1 ;; esac # skep's checks are not visitors
visits=$(printf 'AUTH %s\r\nINCRBY visits %s\r\nQUIT\r\n' "$password" $n | nc db 6379 | tr -d '\r' | sed -n 's/^://p')
printf 'Content-Type: text/plain\r\n\r\nHello, visitor %s\n' "$visits"
