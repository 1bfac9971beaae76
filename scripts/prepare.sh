#!/usr/bin/env bash
# prepare.sh list|SUBJECT…: installs and builds what the tests of subjects need, unless it is up to date.
set -euo pipefail
cd "$(dirname "$0")/.."

# All subjects need the programs, the group "hosts" and the image busybox. "release" is the last released build.
table() {
	# subject    | groups of deps.sh           | images, built by images/build.sh | clients of build-clients.sh, and others
	cat <<'END'
availability | dns filesystems             | postgres-ha                      | conda
builds       | filesystems                 | nginx registry                   | plugins
data         | filesystems ssh             | cron fuse3 mysql php postgres postgres-official postgres-official-17 redis-8.0 sqlite | conda plugins restic
engineapi    | node sdks                   | nginx                            | docker-debian node plugins targets
fleet        |                             |                                  |
gateway      | browser dns firewalls node  | haproxy python                   | conda node
gitdeploys   | filesystems ssh             | nginx postgres python            | conda restic
incidents    | filesystems dns             | postgres                         |
manual       | dns firewalls ssh           | postgres postgres-official redis-8.0 |
migration    | firewalls registry ssh systemd | mysql php                     | dockerd plugins
nemesis      | filesystems                 | mysql php                        |
networking   |                             | mysql php                        |
nodes        | firewalls shells ssh        |                                  | cfssl
onehost      | dns filesystems firewalls registry rpm shells ssh systemd | cron |
operations   | browser node ssh            |                                  | conda node
projects     |                             |                                  |
roles        |                             |                                  |
sealed       |                             |                                  |
services     |                             | dash nginx redis-7.0 redis-8.0   |
stacks       | sdks | cron haproxy mysql nginx redis-7.0 redis-8.0 registry visualizer wordpress | docker-debian dockerd plugins restic
transcripts  |                             |                                  |
upgrades     | dns firewalls ssh           | mysql php postgres-official      | release
END
}

subjects() { table | cut -d' ' -f1; }
if [ "$1" = list ]; then
	subjects
	exit
fi
for subject; do
	if ! grep -qxF "$subject" <(subjects); then
		echo "There is no subject $subject. SUBJECT takes: $(subjects | xargs)" >&2
		exit 1
	fi
done
chosen=$*

# column NUMBER prints the words that the chosen subjects have in a column, each once.
column() { table | grep -E "^(${chosen// /|}) " | cut -d'|' -f"$1" | xargs -n 1 | sort -u; }

# These take minutes to build and do not change with the sources of skep, so all clones of a user share them.
shared=${XDG_CACHE_HOME:-$HOME/.cache}/skep
for dir in clients images releases; do
	mkdir -p .cache "$shared/$dir"
	[ -e .cache/$dir ] || ln -sfn "$shared/$dir" .cache/$dir
done

column 2 | xargs scripts/deps.sh hosts
make --no-print-directory build
column 3 | xargs images/build.sh busybox
for client in $(column 4); do
	case $client in
	restic) scripts/build-test-restic.sh ;;
	conda) scripts/conda-programs.sh ;;
	dockerd) bench/peer.sh "$(realpath -m .cache/clients/docker-bookworm)" docker bookworm ;;
	release)
		commit=$(tail -n 1 test/hosts/fixtures/releases/testdata/commits)
		if git cat-file -e "$commit" 2>/dev/null; then # or its tests say that they need the history
			scripts/build-release.sh "$commit" "$PWD/.cache/releases/skep-$commit"
		fi
		;;
	*) scripts/build-clients.sh "$client" ;;
	esac
done
