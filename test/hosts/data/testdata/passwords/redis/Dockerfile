FROM redis:8.0
RUN for applet in grep sed; do busybox ln -s busybox /usr/bin/$applet; done
COPY --chmod=755 docker-entrypoint.sh query /usr/local/bin/
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
