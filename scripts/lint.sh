#!/usr/bin/env bash
# lint.sh format|style|scripts|javascript|python|workflows: checks the files of one language that git does not ignore,
# also new ones.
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

# new_lines COMMIT prints FILE:LINE for each line of Go that is new or changed since a commit, whether or not git knows
# its file. Lines that were only moved, indented or aligned are not new.
new_lines() (
	index=$(mktemp)
	trap 'rm -f "$index"' EXIT
	cp -p "$(git rev-parse --git-path index)" "$index"
	export GIT_INDEX_FILE=$index
	git add --intent-to-add .

	# Only its colour shows that a line was moved.
	git -c core.quotePath=false -c color.diff.new=green -c color.diff.newMoved=blue diff "$1" --no-ext-diff --no-prefix \
		--unified=0 --inter-hunk-context=0 --output-indicator-new='>' --find-renames --ignore-space-change \
		--color=always --color-moved=blocks --color-moved-ws=ignore-space-change -- '*.go' | awk '
		{ moved = /^\033\[34m/; gsub(/\033\[[0-9;]*m/, "") }
		/^\+\+\+ / { file = $2 }
		/^@@ / { line = int($3) }
		/^>/ { if (!moved) print file ":" line; line++ }'
)

# style checks the lines of Go that are new since the last release.
style() {
	local release lines findings
	release=$(tail -n 1 test/hosts/fixtures/releases/testdata/commits)
	if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
		echo "The style is NOT checked: the git history lacks the last release, $release." >&2
		echo "In a shallow clone, run: git fetch --unshallow" >&2
		[ -z "${SKEP_STRICT:-}" ]
		return
	fi

	lines=$(new_lines "$release")
	[ -n "$lines" ] || return 0

	# A message without a file is an error of the linter.
	findings=$(cut -d: -f1 <<<"$lines" | uniq |
		xargs -d '\n' "$(go -C test/tools tool -n style)" -config test/tools/style/revive.toml -formatter unix |
		awk -F: 'NR == FNR { new[$0]; next } ($1 ":" $2) in new || NF && $1 !~ /\.go$/' <(echo "$lines") - | sort -V)
	if [ -n "$findings" ]; then
		echo "$findings" >&2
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
format | style | scripts | javascript | python | workflows) "$1" ;;
*) echo "usage: $0 format|style|scripts|javascript|python|workflows" >&2 && exit 2 ;;
esac
