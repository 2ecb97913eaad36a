#!/usr/bin/env bash
# Builds the last commit in two directories and compares every byte: cli/dist/checks/reproducible.sh [TARGET…]
# The second build shares no compiled code with the first, so this takes minutes for each target.
set -euo pipefail
cd "$(dirname "$0")/../../.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git clone -q . "$work/one"
go run -C "$work/one/cli/dist" . "$@"
umask 077
git clone -q . "$work/another one"
GOCACHE=$work/cache TZ=Asia/Tokyo go run -C "$work/another one/cli/dist" . "$@"
diff -r "$work/one/dist" "$work/another one/dist"
echo "$(ls "$work/one/dist" | wc -l) files are identical"
