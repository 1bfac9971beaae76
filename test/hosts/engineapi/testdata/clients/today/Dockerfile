FROM busybox
RUN --mount=type=cache,target=/cache echo built > /built
COPY site /site
CMD ["sh", "-c", "test -s /data/rows && echo serving && exec httpd -f -v -h /site"]
