#!/usr/bin/env bash
# Runs the README's first command with an empty home, and draws its output as .github/demo.svg.
set -euo pipefail
cd "$(dirname "$0")/.."
source .ci/env

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
go build -o "$work/meshctl" ./cli/meshctl
command=$(sed -n 's|^go run ./cli/||p' README.md)
export IDLEMESH_HOME=$work/home PATH=$work:$PATH
bash -c "$command" &> /dev/null # The first run also reports building the module and creating the home.

{ echo "\$ $command" && bash -c "$command" 2>&1; } | jq -Rrs '
  def colour: if startswith("$") then "#7ee787" elif startswith(" ") then "#c9d1d9"
    elif test("^\\S+:\\d") then "#d2a8ff" else "#79c0ff" end;
  def clip: if length > 118 then .[:117] + "…" else . end;
  rtrimstr("\n") | split("\n") |
  "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 960 \(length * 18 + 28)\" font-family=\"monospace\" font-size=\"13\">",
  "<rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"#0d1117\"/>",
  (to_entries[] | select(.value | test("\\S")) |
    "<text x=\"16\" y=\"\(.key * 18 + 28)\" fill=\"\(.value | colour)\" xml:space=\"preserve\">\(.value | clip | @html)</text>"),
  "</svg>"' > "$work/demo.svg"
mv "$work/demo.svg" .github/demo.svg
