FROM postgres:18
COPY --chmod=755 query /usr/local/bin/
