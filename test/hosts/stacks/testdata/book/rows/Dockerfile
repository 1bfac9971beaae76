# A container of this keeps a database's files for the servers that come and go.
FROM busybox
VOLUME /var/lib/mysql
CMD ["true"]
