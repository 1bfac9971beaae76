# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# gitea: conda-forge's Gitea with Debian's git; needs micromamba. Like Gitea's own image it runs as git, keeps everything
# in /data, and takes its settings from variables GITEA__section__KEY.
fetch bookworm git bash busybox-static
micromamba create -y -q -p "$work/conda" --no-deps --override-channels -c conda-forge gitea=1.25.5 >&2
cp "$work/conda/bin/gitea" "$src/usr/bin"
put /usr/bin/{gitea,git,bash} /usr/share/git-core/templates
tools sh basename cat chown dirname env ls mkdir sed start-stop-daemon wget
echo git:x:1000:1000::/data/git:/bin/sh >>"$dst/etc/passwd"
echo git:x:1000: >>"$dst/etc/group"
cat >"$dst/usr/bin/start-gitea" <<'SCRIPT'
#!/bin/sh
set -eu
mkdir -p /data/git /data/gitea/conf
env | sed -n 's/^GITEA__\([a-z]*\)__/[\1]\n/p' >>/data/gitea/conf/app.ini # the last value of a key counts
chown -R git:git /data
HOME=/data/git exec start-stop-daemon -S -c git:git -p /nonexistent -x /usr/bin/gitea -- web
SCRIPT
chmod 755 "$dst/usr/bin/start-gitea"
tags="gitea/gitea:1.25"
config='{"Cmd":["start-gitea"],"Volumes":{"/data":{}},
"Env":["PATH=/usr/bin","USER=git","GITEA_WORK_DIR=/data/gitea","GITEA_CUSTOM=/data/gitea"]}'
