#!/usr/bin/env bash
# lint.sh format|scripts|javascript|python|workflows: checks the files of one language that git does not ignore, also new ones.
set -euo pipefail
cd "$(dirname "$0")/.."

# Without a clone, as in an unpacked archive, an empty repository lets git list the files.
if [ ! -e .git ]; then
	GIT_DIR=$(mktemp -d)
	trap 'rm -rf "$GIT_DIR"' EXIT
	export GIT_DIR GIT_WORK_TREE=$PWD
	git init -q
fi

# files PATTERN… prints the files that match.
files() {
	local file
	git ls-files -z --cached --others --exclude-standard "$@" | while read -r -d '' file; do
		[ ! -f "$file" ] || echo "$file" # git still lists a deleted one
	done
}

format() {
	local unformatted
	unformatted=$(files '*.go' | xargs -d '\n' "$(go env GOROOT)/bin/gofmt" -l)
	if [ -n "$unformatted" ]; then
		printf 'Run gofmt -w on:\n%s\n' "$unformatted" >&2
		return 1
	fi
}

scripts() {
	{
		files '*.sh'
		files ':!*.sh' | xargs -d '\n' awk '/^#!.*sh$/ {print FILENAME} {nextfile}'
	} | xargs -d '\n' shellcheck
	shellcheck --shell sh packaging/rpm/* # rpm names their shell
}

javascript() {
	local linters=$PWD/.cache/linters
	if ! cmp -s test/tools/package-lock.json "$linters/key"; then
		mkdir -p "$linters"
		cp test/tools/package.json test/tools/package-lock.json "$linters"
		npm ci --prefix "$linters" --ignore-scripts --no-audit --no-fund >&2
		cp test/tools/package-lock.json "$linters/key"
	fi
	export NODE_PATH=$linters/node_modules
	"$NODE_PATH/.bin/tsc" -p test/tools
	files '*.js' '*.cjs' '*.mjs' ':!*/libraries/*' |
		xargs -d '\n' "$NODE_PATH/.bin/eslint" --max-warnings 0 --config test/tools/eslint.config.cjs
}

# python checks the types of the example. Its libraries are not installed, so calls to them are not checked.
python() {
	mypy --strict --no-site-packages --ignore-missing-imports --allow-untyped-decorators --no-warn-return-any \
		--no-error-summary --cache-dir /dev/null examples/guestbook
}

workflows() { "$(go -C test/tools tool -n actionlint)" .github/workflows/*.yml; }

case ${1:-} in
format | scripts | javascript | python | workflows) "$1" ;;
*) echo "usage: $0 format|scripts|javascript|python|workflows" >&2 && exit 2 ;;
esac
