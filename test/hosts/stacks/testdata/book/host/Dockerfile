# A host for a swarm in a container: skep's daemon and, for who comes in, the docker
# command. It is built from the repository's root, and runs privileged. To reach registries
# with public certificates, mount /etc/ssl/certs.
FROM busybox
COPY --chmod=755 bin/skep bin/skepd test/hosts/stacks/testdata/book/host/boot /usr/local/bin/
RUN ln -s skep /usr/local/bin/docker && ln -s ../run /var/run
VOLUME /var/lib/skep
EXPOSE 2375
ENTRYPOINT ["boot"]
