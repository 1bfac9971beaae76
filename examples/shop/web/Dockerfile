FROM busybox
COPY --chmod=755 index.cgi /www/cgi-bin/
RUN echo ok >/www/health
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-p", "8080", "-h", "/www"]
