#!/usr/bin/env bash
# Freezes the data that a release stores, together with that release's answers about it. See README.md.
#
#   freeze.sh MESHCTL CHECKOUT OUT [home | LEVEL]…
set -euo pipefail
release=$(realpath "$1") sdk=$(realpath "$2/sandbox/guest/c") out=$(realpath "$3")
shift 3
source=$(realpath "$(dirname "$0")/guest.c")
work=$(mktemp -d)
node=
trap '[ -z "$node" ] || kill "$node"; wait; rm -rf "$work"' EXIT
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

stop() {
  kill "$node"
  wait "$node" || true
  node=
}

# answer HOME ARG…: adds a command and what it prints to the sample. KEEP is a filter of jq that leaves out the fields
# that differ between two runs, or that are only wording.
answer() {
  echo "-- ${*:2} --" >> sample/answers.txtar
  as "$@" | if [ -n "${KEEP:-}" ]; then jq "$KEEP"; else cat; fi >> sample/answers.txtar
}

start_home() {
  start home --device cpu --slots 8 --snapshot-every 1s --idle 10m
  until [ -e home/embedded.addr ]; do sleep 0.1; done
}

build() {
  clang-22 --target=wasm32-wasi -Wno-deprecated -Oz -Wall -mexec-model=reactor --no-wasm-opt -Wl,--strip-debug \
    -I"$sdk" -o "$work/$1" "${@:2}" "$source"
}

# back_up NAME: adds a backup of the running keeper to the sample.
back_up() {
  as keeper ledger backup "$PWD/sample/$1"
}

# describe NAME: records the release's answers about a backup.
describe() {
  local from=(--dir "$1" --mesh mesh.cbor) account index
  cp -r "sample/$1" sample/mesh.cbor .
  answer reader ledger verify "${from[@]}" -o json
  answer reader ledger query "${from[@]}" -o json
  for account in "$tenant" "$provider"; do
    answer reader ledger balance "$account" "${from[@]}" -o json
  done
  for index in $(as reader ledger query "${from[@]}" --type settle -o name); do
    answer reader ledger prove "$index" "${from[@]}"
  done
}

# freeze_ledger LEVEL: begins a mesh at a level, and upgrades it while jobs run and wait.
freeze_ledger() {
  local tenant provider join running waiting
  as keeper mesh init --name "level-$1" --level "$1" --addr "127.0.0.1:${PORT:-7117}" --simulated | tee init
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
  if (($1 < 9)); then
    back_up before
    as keeper mesh upgrade
  fi
  as tenant job stop "$running"
  await '"done": [1-9]' tenant job get "$waiting" -o json
  back_up after
  stop
  cp keeper/node.key sample
  (($1 == 9)) || describe before
  describe after
}

# freeze_home: stops a single-node home that has a finished job with a transcript, a sleeping service, and a snapshot of
# an unfinished job for each kernel table. The release then continues in that home.
freeze_home() {
  local recorded service table job jobs=()
  start_home
  as home key api new ada
  recorded=$(as home submit ../table-7.wasm --transcript --label kept=yes --detach -o name)
  as home job wait "$recorded"
  service=$(as home submit ../service.wasm --service --timeout 30m -o name)
  as home call "$service" --data first
  as home call "$service" --data second
  await asleep home job get "$service"
  for table in 5 6 7 8; do
    jobs+=("$(as home submit "../table-$table.wasm" --label "table=$table" --detach -o name)")
  done
  for job in "${jobs[@]}"; do await ' ([5-9]|1[01])/12 steps' home job get "$job"; done
  as home node pause
  for job in "${jobs[@]}"; do await waiting home job get "$job"; done
  stop
  cp -r home sample
  # A node makes these again. They are large, or hold this machine's code.
  rm -r sample/home/embedded/{ledger/ballast,workers}

  start_home
  answer home key api ls -o json
  answer home job logs "$recorded"
  answer home ledger query --job "$recorded" -o json
  KEEP='del(.path)' answer home job get "$recorded" -o json
  KEEP='del(.[].checks[].detail)' answer home job replay "$recorded" --compute -o json
  for job in "${jobs[@]}"; do
    KEEP='{}' answer home job wait "$job" -o json
    # A task that had started afresh would print the same, but use more.
    KEEP='{state, labels, tasks: [.tasks[] | {attempt, receipt: {usage: .receipt.usage | {fuel, flop, bytes}}}]}' \
      answer home job get "$job" -o json
    answer home job logs "$job"
  done
  answer home call "$service" --data third
  stop
}

for table in 5 6 7 8; do build "table-$table.wasm" -DTABLE="$table"; done
build short.wasm -DTABLE=5 -DSTEPS=2
build long.wasm -DTABLE=5 -DSTEPS=10000
build service.wasm -DTABLE=7 -DSERVICE
for what; do
  mkdir -p "$work/$what/sample"
  cd "$work/$what"
  if [ "$what" = home ]; then
    freeze_home
  else
    freeze_ledger "$what"
    what=level-$what
  fi
  rm -f "$out/$what.zip"
  (cd sample && zip -qr9XD "$out/$what.zip" .)
done
