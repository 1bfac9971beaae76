#!/bin/bash
# Runs examples/shop with the commands of docs/start on three stock Debian guests, two with ufw and one with firewalld: the signed
# .deb, the desktop client built for Linux, and pebble as CA. `make test-vm PART=add` calls this.
. "$(dirname "$0")/laptop.sh"
flags="--packages $home/dist --key $home/release.pub --acme-directory https://10.99.0.254:14000/dir --acme-ca-cert $home/pebble.pem"

# start_pebble starts a CA that finds shop.example.com at the first guest.
start_pebble() {
	go build -o "$home/bin/" github.com/letsencrypt/pebble/v2/cmd/pebble
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -addext subjectAltName=IP:10.99.0.254 \
		-keyout "$home/pebble.key" -out "$home/pebble.pem" 2>/dev/null
	printf '{"pebble": {"listenAddress": "10.99.0.254:14000", "managementListenAddress": "10.99.0.254:15000", "certificate": "%s",
		"privateKey": "%s", "httpPort": 80, "tlsPort": 443}}' "$home/pebble.pem" "$home/pebble.key" >"$home/pebble.json"
	echo '10.99.0.1 shop.example.com' >"$home/hosts"
	PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 $vm in sh -c "mount --bind $home/hosts /etc/hosts && exec $home/bin/pebble -config $home/pebble.json" \
		>"$home/pebble.log" 2>&1 &
	echo $! >"$home/pebble.pid"
	check 'pebble runs' 30 $vm in curl -fsS --cacert "$home/pebble.pem" -o "$home/issuer.pem" https://10.99.0.254:15000/roots/0
	printf 'silent\nshow-error\nfail\nnoproxy *\ncacert %s\nresolve shop.example.com:443:10.99.0.1\n' "$home/issuer.pem" >"$home/.curlrc"
}

servers() {
	local k
	for k in 1 2; do check "vm$k: ufw admits only ssh" 1 on $k 'ufw allow 22/tcp && ufw --force enable && systemctl -q enable ufw'; done
	check 'vm3: firewalld runs' 1 on 3 'systemctl -q enable --now firewalld'
	start_pebble
}

# block PAGE TEXT: prints the first block of commands in a page of docs/start that contains the text.
block() {
	awk -v text="$2" '/^```/ {if (index(lines, text)) {printf "%s", lines; exit}; inside = $0 == "```sh"; lines = ""; next}
		inside {lines = lines $0 "\n"}' "docs/start/$1.md"
}
add="$(block tutorial 'node add' | head -n 1) ssh://root@b ssh://root@c"
visit='curl --retry 30 --retry-delay 1 --retry-all-errors https://shop.example.com'

# typed COMMANDS WORDS: types commands, which must print the words.
typed() {
	local said
	said=$(laptop "$(echo "$1" | sed "s,node add ,&$flags ,; s,\.\./backup_key,$PWD/.cache/vm/key,; s,sftp:.*,sftp:root@10.99.0.1:/srv,")" 2>&1) &&
		grep -q -- "$2" <<<"$said" && return
	tail -n 18 <<<"$said"
	return 1
}

# interrupted SECONDS: presses Ctrl-C in node add. It fails if the command has ended before.
interrupted() {
	laptop "timeout -s INT $1 ${add/node add /node add $flags }"
	[ $? = 124 ]
}

tutorial() {
	local image lost
	mkdir -p "$home/shop" && cp -r examples/shop/. "$home/shop"
	check 'node add is interrupted' 1 interrupted 60
	check 'node add' 1 typed "$add" 'The swarm is ready'
	check 'node add again has nothing to do' 1 typed "$add" '^c .* nothing'
	check 'three managers have the package' 1 is 3 laptop 'for h in a b c; do ssh root@$h dpkg -S /usr/bin/skepd; done | wc -l'
	for image in busybox redis-8.0; do check "$image is loaded on the first" 1 laptop "skep load -i $PWD/.cache/images/$image.tar"; done
	check 'the files are committed' 1 typed 'openssl rand -hex 16 >db_password; echo db_password >.gitignore; git init -q; git add .; git commit -qm first' ''
	check 'stack deploy' 1 typed 'skep stack deploy shop' 'Stack shop serves'
	check 'HTTPS' 1 typed "$visit" 'Hello, visitor 1'
	check 'a change' 1 typed "sed -i s/Hello/Welcome/ web/index.cgi; skep stack deploy shop; $visit" 'Welcome, visitor 2'
	check 'a rollback' 1 typed "$(block push-to-deploy 'stack rollback'); $visit" 'Hello, visitor 3'
	lost=$(laptop 'skep service ps -f desired-state=running --format {{.Node}} shop_db')
	[ "$lost" != vm1 ] || { lost=vm3 && check 'the database moves' 1 laptop 'skep volume move shop_data vm3'; }
	check 'a backup' 1 typed "$(block three-servers 'backup target add'); skep volume ls --nodes" 'stays with its service'
	$vm cut "${lost#vm}"
	check "$lost is lost, and the database waits" 120 typed 'skep service ps --no-trunc shop_db' 'skep node recover'
	check 'the recovery' 1 typed "skep node recover --yes $lost; $visit" 'Hello, visitor 4'
	$vm boot 3
	check 'it returns with its firewall' 300 laptop 'skep node ls | grep -c Ready | grep 3 && skep network doctor'
}

(set -e && prepare_laptop) || exit 1
$vm boot 3 || exit 1
for part in ${STEPS:-servers tutorial}; do $part; done
[ -n "${KEEP:-}" ] || kill "$(cat "$home/pebble.pid")"
finish
