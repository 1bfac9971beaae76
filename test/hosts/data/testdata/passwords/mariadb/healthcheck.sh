#!/bin/sh
exec mariadb --defaults-extra-file=/var/lib/mysql/.my-healthcheck.cnf --execute 'SELECT 1'
