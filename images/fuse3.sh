# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# fuse3: fusermount3, with which programs such as rclone mount FUSE file systems.
fetch bookworm fuse3 busybox-static
put /bin/fusermount3
tools sh mount umount
tags="fuse3:latest"
config='{"Cmd":["sh"],"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}'
