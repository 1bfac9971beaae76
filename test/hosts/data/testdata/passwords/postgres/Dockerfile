FROM postgres:15
RUN for applet in od tr; do busybox ln -s busybox /usr/bin/$applet; done
ENV PGDATA=/var/lib/postgresql/18/docker
COPY --chmod=755 docker-entrypoint.sh query /usr/local/bin/
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
