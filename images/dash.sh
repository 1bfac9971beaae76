# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# dash: Debian's sh, which unlike that of busybox stays the parent of its last command.
fetch bookworm dash busybox-static
put /bin/dash
tools cat sleep httpd hostname
ln -s dash "$dst/usr/bin/sh"
tags="dash:latest"
config='{"Cmd":["sh"],"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}'
