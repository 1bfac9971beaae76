FROM mysql
COPY --chmod=755 docker-entrypoint.sh healthcheck.sh query as-root dump /usr/local/bin/
COPY <<'END' /etc/my.cnf
[mariadbd]
datadir=/var/lib/mysql
skip-name-resolve
innodb-buffer-pool-size=8M
innodb-log-file-size=8M
END
HEALTHCHECK NONE
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mariadbd"]
