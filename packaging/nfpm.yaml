# What skep's packages are, of every format. scripts/package.sh sets ARCH and VERSION and has the
# files of the package in the directory "root".
name: skep
arch: ${ARCH}
platform: linux
version: ${VERSION}
section: admin
priority: optional
maintainer: The skep project <skep-dev@users.noreply.github.com>
vendor: skep
homepage: https://github.com/skep-dev/skep
license: Apache-2.0
description: |
  Container engine and swarm
  Runs containers, builds images and joins hosts to a swarm, with the commands,
  files and API of Docker. runc, restic and all else that it needs is inside.

contents:
  - src: root
    dst: /
    type: tree

recommends:
  - ca-certificates

overrides:
  deb:
    depends:
      - debconf | debconf-2.0
      - passwd
    recommends:
      - ca-certificates
      - apparmor
      - procps
      - openssh-client # restic runs ssh for SFTP
    scripts:
      postinstall: deb/postinst
      preremove: deb/prerm
      postremove: deb/postrm
    deb:
      compression: none # scripts/package.sh does it, with xz: Debian 11 reads no zstd
      scripts:
        templates: deb/templates
      triggers:
        # Docker's packages come and go: see postinst.
        interest_noawait:
          - /usr/bin/docker
          - /usr/bin/dockerd
          - /usr/sbin/dockerd
  rpm:
    depends:
      - shadow-utils
    recommends:
      - ca-certificates
      - procps-ng
      - openssh-clients
    scripts:
      preinstall: rpm/pre
      postinstall: rpm/post
      preremove: rpm/preun
      postremove: rpm/postun
    rpm:
      group: System Environment/Daemons
      compression: zstd
      scripts:
        posttrans: rpm/posttrans
