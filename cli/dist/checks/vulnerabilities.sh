#!/usr/bin/env bash
# Runs govulncheck with the newest database from the Go module proxy, and fails if our code reaches a vulnerable
# function of a dependency. Findings in the standard library depend on the installed Go and not on this commit, so
# they are only reported, unless the argument is --release.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source .ci/env

database=$(cd / && go mod download -json golang.org/x/vulndb@latest | jq -r .Dir)/data/osv
findings=$(go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 -db "file://$database" -format json ./... |
  jq -r '.finding // empty | select(.trace[0].function) | "\(.trace[0].module) \(.osv) fixed in \(.fixed_version)"' |
  sort -u)
echo "${findings:-no reachable vulnerabilities}"
if grep -q '^stdlib ' <<< "$findings"; then
  echo "warning: $(go env GOVERSION) has known vulnerabilities; build releases with a newer Go"
  [ "${1:-}" != --release ]
fi
! grep -qvE '^(stdlib |$)' <<< "$findings"
