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

# The mirror serves npm's cache, and yarn.lock has whole URLs.
cp -r express yarn
rm yarn/package-lock.json
registry=$(npm config get registry)
YARN_REGISTRY=$registry YARN_CACHE_FOLDER=$out/yarn-cache npx --yes yarn@1 --cwd yarn --silent --ignore-scripts install
rm -r yarn/node_modules yarn-cache
sed -n 's|^  resolved "https://[^/]*/\([^#]*\)#.*|'"$registry"'\1|p' yarn/yarn.lock | xargs npm cache add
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
