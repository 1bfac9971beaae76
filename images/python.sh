# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# python: Python with pip and the requirements of examples/guestbook, so that its build needs no network.
fetch trixie python3-{pip,alembic,flask,gunicorn,psycopg2} alembic gunicorn busybox-static
packages=/usr/lib/python3/dist-packages
rm -rf "$src"/usr/lib/python3.13/{EXTERNALLY-MANAGED,sitecustomize.py,test}
# put is too slow for thousands of files, so it gets only those that need libraries.
mapfile -t extensions < <(find "$src/usr/lib" -path '*/python3*' -name '*.so' -printf '/usr/lib/%P\n')
put /usr/bin/{python3,pip,alembic,gunicorn} "$(library libgcc_s.so.1)" "${extensions[@]}"
cp -a "$src"/usr/lib/{python3,python3.13} "$dst/usr/lib"
ln -s python3 "$dst/usr/bin/python"
tools sh cat ls ps sleep kill env
# pip does not start without CA certificates.
mkdir -p "$dst/etc/ssl/certs"
cat "$src"/usr/share/ca-certificates/mozilla/*.crt >"$dst/etc/ssl/certs/ca-certificates.crt"
# PyPI has the compiled psycopg2 under another name.
mkdir "$dst$packages/psycopg2_binary-2.9.10.dist-info"
printf '%s\n' 'Metadata-Version: 2.1' 'Name: psycopg2-binary' 'Version: 2.9.10' \
	>"$dst$packages/psycopg2_binary-2.9.10.dist-info/METADATA"
# Packing changes the times of the files, so the bytecode must not depend on them.
chroot "$dst" /usr/bin/python3 -m compileall -q --invalidation-mode unchecked-hash /usr/lib/python3.13 $packages
tags="python:3.13-slim"
config='{"Cmd":["python3"],"Env":["PIP_NO_INDEX=1","PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}'
