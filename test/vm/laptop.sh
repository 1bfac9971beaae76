# shellcheck shell=bash
# laptop.sh has a user's computer, for the parts that source it.
. "$(dirname "${BASH_SOURCE[0]}")/checks.sh"
home=$PWD/.cache/vm/laptop

# laptop COMMANDS: runs them as a user whose ssh knows the guests as a, b and c.
laptop() {
	$vm in env -u DOCKER_HOST HOME="$home" DOCKER_CONFIG="$home/.docker" PATH="$home/bin:$PATH" SKEP_HOST="unix://$home/none.sock" \
		GIT_AUTHOR_NAME=test GIT_COMMITTER_NAME=test EMAIL=test@example.com bash -ec "cd $home/shop; $1"
}

# prepare_laptop makes a home directory with the desktop client and a signed .deb.
prepare_laptop() {
	prepare_home
	ssh-keygen -q -t ed25519 -N '' -f "$home/release"
	go build -o "$home/bin/skep" ./cmd/desktop
	PARTS=deb scripts/package.sh amd64 bin "$home/dist"
	SIGNING_KEY=$home/release scripts/checksums.sh "$home/dist" "$(cat VERSION)"
}

# prepare_home makes a home directory with only the configuration of ssh.
prepare_home() {
	local k
	rm -rf "$home"
	mkdir -p "$home"/{bin,shop/web}
	printf '#!/bin/sh\nexec /usr/bin/ssh -F %s/ssh_config "$@"\n' "$home" >"$home/bin/ssh"
	chmod +x "$home/bin/ssh"
	for k in 1=a 2=b 3=c; do printf 'Host %s\n\tHostName 10.99.0.%s\n' "${k#*=}" "${k%=*}"; done >"$home/ssh_config"
	printf 'Host *\n\tIdentityFile %s\n\tStrictHostKeyChecking accept-new\n\tUserKnownHostsFile %s\n\tLogLevel error\n' \
		"$PWD/.cache/vm/key" "$home/known_hosts" >>"$home/ssh_config"
}
