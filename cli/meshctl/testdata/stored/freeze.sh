#!/usr/bin/env bash
# Freezes the data that a release stores, together with that release's answers about it. See README.md.
#
#   freeze.sh MESHCTL CHECKOUT OUT [level-10 | team | table-9 | calls]…
set -euo pipefail
release=$(realpath "$1") sdk=$(realpath "$2/sandbox/guest/c") out=$(realpath "$3")
shift 3
source=$(realpath "$(dirname "$0")/guest.c")
work=$(mktemp -d)
port=${PORT:-7117}
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
export IDLEMESH_HUB=off

# as HOME ARG…: runs the release in a home.
as() { "$release" --home "$@" < /dev/null; }

# await PATTERN HOME ARG…: repeats a command until it prints a match, for up to five minutes.
await() {
  local deadline=$((SECONDS + 300))
  until [[ $(as "${@:2}" 2>&1) =~ $1 ]]; do
    ((SECONDS < deadline))
    sleep 0.3
  done
}

start() {
  "$release" --home "$1" node run "${@:2}" < /dev/null &
  node=$!
}

# stop [SIGNAL]: ends the node that has started last.
stop() {
  kill -s "${1:-TERM}" "$node"
  wait "$node" || true
}

# answer HOME ARG…: adds a command and what it prints to the sample. KEEP is a filter of jq that leaves out the fields
# that differ between two runs, or that are only wording.
answer() {
  echo "-- ${*:2} --" >> sample/answers.txtar
  as "$@" | if [ -n "${KEEP:-}" ]; then jq "$KEEP"; else cat; fi >> sample/answers.txtar
}

# start_home FLAG…: starts the node of a single-node home.
start_home() {
  rm -f home/embedded.addr
  start home --device cpu --slots 8 --idle 10m "$@"
  until [ -e home/embedded.addr ]; do sleep 0.1; done
}

# copy_home: adds the stopped home to the sample.
copy_home() {
  cp -r home sample
  # These are made again. They are large, or hold this machine's code or address.
  rm -rf sample/home/embedded/{ledger/ballast,workers} sample/home/{embedded.addr,cache}
}

build() {
  clang-22 --target=wasm32-wasi -Wno-deprecated -Oz -Wall -mexec-model=reactor --no-wasm-opt -Wl,--strip-debug \
    -I"$sdk" -o "$work/$1" "${@:2}" "$source"
}

# describe NAME ACCOUNT…: records the release's answers about a backup.
describe() {
  local from=(--dir "$1" --mesh mesh.cbor) account index
  cp -r "sample/$1" sample/mesh.* .
  answer reader ledger verify "${from[@]}" -o json
  answer reader ledger query "${from[@]}" -o json
  for account in "${@:2}"; do
    answer reader ledger balance "$account" "${from[@]}" -o json
  done
  for index in $(as reader ledger query "${from[@]}" --type settle -o name); do
    answer reader ledger prove "$index" "${from[@]}"
  done
}

# freeze_market: backs up a market while a job runs.
freeze_market() {
  local tenant provider join running waiting
  as keeper mesh init --name level-10 --addr "127.0.0.1:$port" --simulated | tee init
  join=$(grep -om1 '127\.0\.0\.1:[0-9]*#[a-z0-9]*' init)
  echo '{floor: "0.04", reservations: {price: "0.60"}}' > policy.yaml
  start keeper --gateway --keeper --provider --device sim:t4 --slots 1 --policy policy.yaml --listen "${join%#*}"
  await t4 keeper market offers
  cp keeper/mesh.cbor sample
  as tenant mesh join "$join"
  tenant=$(as tenant key show -o name) provider=$(as keeper key show --node -o name)
  as keeper account deposit "$tenant" 100 --external first
  as tenant account transfer "$provider" 5
  as tenant account stake 20
  as tenant account unstake 5
  as tenant account withdraw 4 --external customer-17
  as tenant submit ../short.wasm
  running=$(as tenant submit ../long.wasm --detach -o name)
  await '"done": [1-9]' tenant job get "$running" -o json
  waiting=$(as tenant submit ../long.wasm --detach -o name)
  as tenant market reserve --from 2h --max-total 1
  as tenant job stop "$running"
  await '"done": [1-9]' tenant job get "$waiting" -o json
  as keeper ledger backup "$PWD/sample/after"
  stop
  cp keeper/node.key sample
  describe after "$tenant" "$provider"
}

# freeze_team: has a team's operators use each of their commands. The team then loses its first machine, and the second
# operator restores it from its node's copy of the ledger.
freeze_team() {
  local invitation first job name
  as first mesh init --team --name lab --addr "127.0.0.1:$port" --simulated
  start first --gateway --keeper --listen "127.0.0.1:$port"
  first=$node
  await leader first mesh status
  cp first/mesh.cbor sample
  invitation=$(as first mesh invite --uses 10)
  start bob --join "$invitation" --name bob --device sim:t4 --listen "127.0.0.1:$((port + 1))"
  await t4 first market offers
  for name in ann carl dora; do as "$name" mesh join "$invitation" --name "$name"; done
  as first mesh operator add bob
  as first mesh operator add dora
  as first mesh operator remove dora
  as ann submit ../short.wasm
  job=$(as ann submit ../long.wasm --detach -o name)
  await '"done": [1-9]' ann job get "$job" -o json
  as bob job cancel "$job" --reason 'runs too long'
  await '"ended": "' ann job get "$job" -o json
  as first node drain bob --reason 'new driver'
  as first node resume bob
  as bob mesh member limit ann 2
  as bob mesh member remove carl --reason 'has left the lab'
  sleep 5 # The copy is about a second behind.
  kill "$first"
  wait "$first" || true
  stop
  cp -r bob/node/copy sample
  as bob mesh restore --addr "127.0.0.1:$((port + 1))"
  start bob --gateway --keeper --listen "127.0.0.1:$((port + 1))"
  await leader bob mesh status
  as bob ledger backup "$PWD/sample/after"
  stop
  cp bob/{node.key,mesh.members} sample
  describe after
}

# freeze_table: stops a home that has a snapshot of an unfinished job, and a finished job whose file nobody has
# downloaded. The release then continues in that home.
freeze_table() {
  local finished job
  start_home --snapshot-every 1s
  finished=$(as home submit ../output.wasm --detach -o name)
  await '"state": "done"' home job get "$finished" -o json
  job=$(as home submit ../table-9.wasm --detach -o name)
  await ' ([5-9]|1[01])/12 steps' home job get "$job"
  as home node pause
  await waiting home job get "$job"
  stop
  copy_home

  start_home
  KEEP='{outputs: [.outputs[] | {name, size}]}' answer home job result "$finished" --output-dir out -o json
  cp out/digest sample
  KEEP='{}' answer home job wait "$job" -o json
  # A task that had started afresh would print the same, but use more.
  KEEP='{state, tasks: [.tasks[] | {attempt, receipt: {usage: .receipt.usage | {fuel, flop, bytes}}}]}' \
    answer home job get "$job" -o json
  answer home job logs "$job"
  stop
}

# freeze_calls: kills the node of a durable service whose calls only the gateway has stored.
freeze_calls() {
  local service
  start_home
  service=$(as home submit ../service.wasm --service --timeout 30m -o name)
  as home call "$service" --data first
  as home call "$service" --data second
  stop KILL
  copy_home

  start_home
  answer home call "$service" --data third
  stop
}

build table-9.wasm -DTABLE=9
build output.wasm -DTABLE=5 -DSTEPS=2 -DOUTPUT
build short.wasm -DTABLE=5 -DSTEPS=2
build long.wasm -DTABLE=5 -DSTEPS=10000
build service.wasm -DTABLE=7 -DSERVICE
for what; do
  mkdir -p "$work/$what/sample"
  cd "$work/$what"
  case $what in
    level-10) freeze_market ;;
    team) freeze_team ;;
    table-9) freeze_table ;;
    calls) freeze_calls ;;
  esac
  rm -f "$out/$what.zip"
  (cd sample && zip -qr9XD "$out/$what.zip" .)
done
