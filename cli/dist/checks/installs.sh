#!/usr/bin/env bash
# Installs the last commit in each way, deletes the clone, and runs the bundled modules and serve:
# cli/dist/checks/installs.sh [clone] [address] [archive]
set -euo pipefail
cd "$(dirname "$0")/../../.."
source .ci/env

[ $# -gt 0 ] || set -- clone address archive
root=$PWD work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; chmod -R u+w "$work"; rm -rf "$work"' EXIT
GOPATH=$(go env GOPATH) GOCACHE=$(go env GOCACHE) GOMODCACHE=$(go env GOMODCACHE)
export GOPATH GOCACHE GOMODCACHE GOBIN=$work/prefix/bin

install_clone() { go install ./cli/meshctl; }

# Git rewrites the published address to the local clone. A module cache of its own keeps that version out of the user's.
install_address() {
  local address=github.com/example/idlemesh
  git config user.name test
  git config user.email test@example.org
  cli/dist/address.sh $address
  GOPROXY=file://$GOMODCACHE/cache/download,$(go env GOPROXY)
  export GOPROXY GOMODCACHE=$work/modules GOPRIVATE=$address
  export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=url.file://$PWD.insteadOf GIT_CONFIG_VALUE_0=https://$address
  (cd "$work" && go install $address/cli/meshctl@latest)
}

install_archive() {
  go run -C cli/dist . host
  mkdir "$work/prefix"
  tar -xzf dist/idlemesh-*.tar.gz -C "$work/prefix" --strip-components=1
  user_path=$GOBIN # The archive must work without Go.
}

meshctl() { env -u XDG_CACHE_HOME -u XDG_DATA_HOME -u IDLEMESH_HOME HOME="$work/home" PATH="$user_path" "$GOBIN/meshctl" "$@"; }

use() {
  cp -r "$root/docs" notes
  meshctl submit hello | grep 'hello from the sandbox'
  meshctl submit search --input corpus=notes -- 'how are providers paid' > found
  grep -m 1 '\.md:[0-9]' found
  meshctl submit train --input text=notes/internals/design.md --output-dir trained -- -steps 20
  meshctl models add trained/model.gguf --name tiny
  (exec env -u XDG_CACHE_HOME HOME="$work/home" PATH="$user_path" "$GOBIN/meshctl" serve --http 127.0.0.1:18080) &
  curl -sS --fail-with-body --retry 90 --retry-delay 1 --retry-connrefused 127.0.0.1:18080/v1/completions \
    -d '{"model": "tiny", "prompt": "The ", "max_tokens": 8}' 2> /dev/null | jq -e '.usage.completion_tokens == 8'
  kill $!
  wait
}

for method; do
  echo "-- $method"
  rm -rf "${work:?}"/{prefix,home}
  mkdir "$work/home"
  git clone -q "$root" "$work/clone"
  (
    trap 'jobs -p | xargs -r kill' EXIT
    user_path=$PATH
    cd "$work/clone"
    "install_$method"
    cd "$work/home"
    rm -rf "$work/clone"
    use
  )
  echo "-- $method ok"
done
