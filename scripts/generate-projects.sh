#!/usr/bin/env bash
# generate-projects.sh: has the newest generators make one project of each kind in .cache/projects, for
# test/hosts/projects and the benchmarks. It also fetches their packages for the program .cache/projects/mirror, and
# builds the stand-ins for the base images. It needs micromamba.
set -euo pipefail
cd "$(dirname "$0")/.."
repo=$PWD out=$PWD/.cache/projects

images/build.sh official-{debian,golang,nginx,node,python}
rm -rf "$out"
go build -o "$out/mirror" ./test/hosts/projects/mirror
micromamba create -y -q -p "$out/tools" --override-channels -c conda-forge python=3.13 django gunicorn whitenoise uv
export PATH=$out/tools/bin:$PATH npm_config_cache=$out/packages/npm npm_config_loglevel=error PYTHONDONTWRITEBYTECODE=1
cd "$out"

npx --yes express-generator --view pug --git express >/dev/null
npx --yes create-vite vite --template react --no-interactive >/dev/null
for project in express vite; do
	(cd $project && npm install --ignore-scripts && rm -r node_modules)
done

# npm fills a yarn.lock that exists, so Yarn needs the same packages. That file has whole URLs.
cp -r express yarn
(cd yarn && touch yarn.lock && npm install --ignore-scripts && rm -r node_modules package-lock.json && npm cache add yarn@1)
sed -i 's|https://[^/]*/|http://192.0.2.88:8088/npm/|' yarn/yarn.lock

python "$repo/scripts/pack-wheels.py" packages/python
mkdir django
django-admin startproject mysite django
echo "Django==$(django-admin --version)" >django/requirements.txt
echo db.sqlite3 >django/.gitignore

# Go has no generator. The test writes the program.
mkdir go
printf 'module example.com/hello\n\ngo %s\n' "$(go -C "$repo" env GOVERSION | cut -c3-)" >go/go.mod
echo 'package main; import _ "github.com/google/uuid"' >go/main.go
toolchain=$(go -C "$repo" env GOROOT)
GOTOOLCHAIN=local GOMODCACHE=$out/packages/go GOFLAGS=-modcacherw "$toolchain/bin/go" -C go mod tidy
