#!/usr/bin/env bash
# Changes the module path to the published address, in one commit: cli/dist/address.sh example.org/you/idlemesh
# Only import paths change. Record types and protocol names also start with "idlemesh/", but they are signed and stay.
set -euo pipefail
cd "$(dirname "$0")/../.."

refuse() {
  echo "address: $1" >&2
  exit 2
}
[[ $# = 1 && $1 =~ ^[a-z0-9-]+(\.[a-z0-9-]+)+(/[A-Za-z0-9_][A-Za-z0-9._-]*)*$ ]] || refuse 'expected one module path, such as example.org/you/idlemesh'
changes=$(git status --porcelain)
[ -z "$changes" ] || refuse 'the tree has changes: commit or stash them first'
git var GIT_COMMITTER_IDENT > /dev/null
old=$(go list -m) new=$1
[ "$old" != "$new" ] || refuse "the module is $new already"
export old new
trap 'git reset -q --hard; echo "address: nothing was changed" >&2' EXIT

rewrite() { git ls-files -z "${@:2}" | xargs -0 perl -0pi -e "$1"; }
rewrite 's{^(module|require|replace) \K\Q$ENV{old}\E}{$ENV{new}}gm' go.mod '*/go.mod'
rewrite 's{^import (\(.*?^\)|[^\n]*)}{$& =~ s{"\Q$ENV{old}\E/}{"$ENV{new}/}gr}gmse' '*.go' '*.src'
rewrite 's{^\tmodule += "\K[^"]*}{$ENV{new}}m' cli/meshctl/imports_test.go
git diff -z --name-only -- '*.go' | xargs -0 gofmt -w
echo "checking $new"
go vet ./...
go test ./cli/meshctl -run TestImport
git commit -qam "all: move the module to $new" -m 'go install needs a module path with an address.'
trap - EXIT
echo "committed; once it is pushed there: go install $new/cli/meshctl@latest"
