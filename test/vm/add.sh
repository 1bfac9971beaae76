#!/bin/bash
# Types docs/start/three-servers.md against three stock Debian guests, two with ufw and one with firewalld: the signed .deb, the
# desktop client built for Linux, and pebble as CA. `make test-vm PART=add` calls this.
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

# block N: prints the Nth block of commands of the tutorial.
block() { awk -v n="$1" '/^```/ {inside = $0 == "```sh" && ++seen == n; next} inside' docs/start/three-servers.md; }

# typed N WORDS: types a block, which must print the words.
typed() {
	local said
	said=$(laptop "$(block "$1" | sed "s,node add ,&$flags ,; s,\.\./backup_key,$PWD/.cache/vm/key,; s,sftp:.*,sftp:root@10.99.0.1:/srv,")" 2>&1) &&
		grep -q -- "$2" <<<"$said" && return
	tail -n 18 <<<"$said"
	return 1
}

# interrupted SECONDS: presses Ctrl-C in node add. It fails if the command has ended before.
interrupted() {
	laptop "timeout -s INT $1 $(block 1 | sed "s,node add ,&$flags ,")"
	[ $? = 124 ]
}

tutorial() {
	local image lost
	awk -v dir="$home/shop" '/^```/ {file = $2 ~ /[.\/]/ ? dir "/" $2 : ""; next} file {print >file}' docs/start/three-servers.md
	check 'node add is interrupted' 1 interrupted 60
	check 'node add' 1 typed 1 'The swarm is ready'
	check 'node add again has nothing to do' 1 typed 1 '^c .* nothing'
	check 'three managers have the package' 1 is 3 laptop 'for h in a b c; do ssh root@$h dpkg -S /usr/bin/skepd; done | wc -l'
	for image in busybox redis-8.0; do check "$image is loaded on the first" 1 laptop "skep load -i $PWD/.cache/images/$image.tar"; done
	check 'the files are committed' 1 typed 2 ''
	check 'stack deploy' 1 typed 3 'Stack shop serves'
	check 'HTTPS' 1 typed 4 'Hello, visitor 1'
	check 'a change' 1 typed 5 'Welcome, visitor 2'
	check 'a rollback' 1 typed 6 'Hello, visitor 3'
	lost=$(laptop 'skep service ps -f desired-state=running --format {{.Node}} shop_db')
	[ "$lost" != vm1 ] || { lost=vm3 && check 'the database moves' 1 laptop 'skep volume move shop_data vm3'; }
	check 'a backup' 1 typed 7 'stays with its service'
	$vm cut "${lost#vm}"
	check "$lost is lost, and the database waits" 120 typed 8 'skep backup restore'
	check 'the restore' 1 typed 9 'Hello, visitor 4'
	$vm boot 3
	check 'it returns with its firewall' 300 laptop 'skep node ls | grep -c Ready | grep 3 && skep network doctor'
}

(set -e && prepare_laptop) || exit 1
$vm boot 3 || exit 1
for part in ${STEPS:-servers tutorial}; do $part; done
[ -n "${KEEP:-}" ] || kill "$(cat "$home/pebble.pid")"
finish
