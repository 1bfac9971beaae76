# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# official-node, -python, -golang, -debian and -nginx: stand-ins for the images that generated Dockerfiles start from.
# Like those they are Debian, with dash, bash and coreutils, and have the same users, paths and entrypoints. Each has
# one version under several tags. Their package managers use test/hosts/projects/mirror.
mirror=192.0.2.88:8088 # the gateway has port 80
path=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# debian PACKAGE…: fills $dst with a base system and the packages.
debian() {
	fetch trixie base-files base-passwd bash coreutils dash findutils grep gzip hostname libc-bin mawk passwd sed tar util-linux "$@"
	rm -rf "$src"/usr/lib/*/lib{a,hwa,l,t,ub}san.* "$src"/usr/libexec/gcc/*/*/lto1 "$src"/usr/bin/*lto-dump* "$src"/usr/lib/*/gconv
	cp -al "$src"/{usr,etc} "$dst"
	cp "$src/usr/share/base-passwd/passwd.master" "$dst/etc/passwd"
	cp "$src/usr/share/base-passwd/group.master" "$dst/etc/group"
	mkdir -p "$dst"/{home,opt,srv,var/cache,var/mail,usr/local/bin}
	install -d -m 1777 "$dst/var/tmp"
	ln -s ../run "$dst/var/run"

	# The packages' scripts would make these.
	ln -s mawk "$dst/usr/bin/awk"
	[ ! -e "$dst/usr/bin/gcc" ] || ln -s gcc "$dst/usr/bin/cc"
	[ ! -e "$dst/usr/bin/g++" ] || ln -s g++ "$dst/usr/bin/c++"
	if [ -d "$src/usr/share/ca-certificates" ]; then
		cat "$src"/usr/share/ca-certificates/mozilla/*.crt >"$dst/etc/ssl/certs/ca-certificates.crt"
	fi
}

# user NAME ID HOME
user() {
	echo "$1:x:$2:$2::$3:/bin/bash" >>"$dst/etc/passwd"
	echo "$1:x:$2:" >>"$dst/etc/group"
}

case $version in
debian)
	debian
	tags=debian:stable-slim
	config='{"Cmd":["bash"],"Env":["PATH='$path'"]}'
	;;
golang)
	debian ca-certificates gcc libc6-dev
	mkdir "$dst/usr/local/go"
	tar -C "$(go env GOROOT)" -c --mode=u+w --exclude=./test --exclude=./api --exclude=./src/cmd --exclude=testdata --exclude='*_test.go' . |
		tar -C "$dst/usr/local/go" -x
	install -d -m 1777 "$dst/go"
	release=$(go env GOVERSION | cut -c3-)
	tags="golang:1 golang:${release%.*} golang:$release"
	config='{"Cmd":["bash"],"WorkingDir":"/go","Env":["PATH=/go/bin:/usr/local/go/bin:'$path'","GOPATH=/go","GOTOOLCHAIN=local",
"GOPROXY=http://'$mirror'/go","GOSUMDB=off"]}'
	;;
nginx)
	debian nginx gettext-base
	user nginx 101 /nonexistent
	rm -r "$dst"/etc/nginx/{sites,modules}-*
	mkdir -p "$dst"/var/{cache,lib,log}/nginx
	ln -s /dev/stdout "$dst/var/log/nginx/access.log"
	ln -s /dev/stderr "$dst/var/log/nginx/error.log"
	echo 'user nginx; worker_processes auto; pid /run/nginx.pid; error_log /var/log/nginx/error.log notice; events {}
http { include /etc/nginx/mime.types; access_log /var/log/nginx/access.log; include /etc/nginx/conf.d/*.conf; }' >"$dst/etc/nginx/nginx.conf"
	echo 'server { listen 80; root /usr/share/nginx/html; }' >"$dst/etc/nginx/conf.d/default.conf"
	printf '#!/bin/sh\nexec "$@"\n' | install /dev/stdin "$dst/docker-entrypoint.sh"
	tags=nginx:stable
	config='{"Entrypoint":["/docker-entrypoint.sh"],"Cmd":["nginx","-g","daemon off;"],"ExposedPorts":{"80/tcp":{}},
"StopSignal":"SIGQUIT","Env":["PATH='$path'"]}'
	;;
node)
	debian ca-certificates g++ make python3
	# Debian's Node is older than the frameworks allow.
	micromamba create -y -q -p "$work/node" --override-channels -c conda-forge nodejs=26 >&2
	mkdir "$dst"/usr/local/{include,lib}
	cp -a "$work"/node/bin/{node,npm,npx} "$dst/usr/local/bin"
	cp -a "$work"/node/lib/{node_modules,*.so*} "$dst/usr/local/lib"
	cp -a "$work"/node/include/{node,uv,uv.h} "$dst/usr/local/include"
	sed -i '1s|.*|#!/usr/bin/env node|' "$dst"/usr/local/lib/node_modules/npm/bin/np[mx]-cli.js
	user node 1000 /home/node
	install -d -m 777 "$dst/home/node" # pack-image.sh gives all files to root
	install /dev/stdin "$dst/usr/local/bin/docker-entrypoint.sh" <<'SCRIPT'
#!/bin/sh
# Arguments that do not start with a program are for node.
command -v -- "$1" >/dev/null || set -- node "$@"
exec "$@"
SCRIPT
	tags="node:lts node:26"
	config='{"Entrypoint":["docker-entrypoint.sh"],"Cmd":["node"],"Env":["PATH='$path'","npm_package_config_node_gyp_nodedir=/usr/local",
"npm_config_registry=http://'$mirror'/npm/","pnpm_config_registry=http://'$mirror'/npm/","YARN_REGISTRY=http://'$mirror'/npm/"]}'
	;;
python)
	# Wheels from conda-forge do not include their libraries.
	debian ca-certificates python3-venv libffi8 libstdc++6 libuv1t64 libyaml-0-2 tzdata
	rm "$dst/usr/lib/python3.13/EXTERNALLY-MANAGED"
	for program in python python3; do ln -s /usr/bin/python3 "$dst/usr/local/bin/$program"; done
	wheel=$(cd "$dst" && ls usr/share/python-wheels/pip-*.whl)
	chroot "$dst" /usr/bin/python3 "/$wheel/pip" install --quiet --no-index --no-cache-dir --root-user-action ignore "/$wheel"
	# Packing changes the times of the files, so the bytecode must not depend on them.
	chroot "$dst" /usr/bin/python3 -m compileall -q -f --invalidation-mode unchecked-hash /usr/{,local/}lib/python3.13
	tags="python:3 python:3.13"
	config='{"Cmd":["python3"],"Env":["PATH='$path'","PIP_INDEX_URL=http://'$mirror'/python/","PIP_TRUSTED_HOST='$mirror'",
"UV_DEFAULT_INDEX=http://'$mirror'/python/"]}'
	;;
*)
	echo "there is no image $image" >&2
	exit 2
	;;
esac
