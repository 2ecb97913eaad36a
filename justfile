# Every recipe is one command that works without just.

# build bin/meshctl
build:
    go build -o bin/meshctl ./cli/meshctl

# archives, packages and images in dist/: for every system, or for host or such as linux/arm64
[positional-arguments]
dist *targets:
    go run -C cli/dist -trimpath . "$@"

# move the module to where it is published, so that go install works
address path:
    .ci/address {{quote(path)}}

# all tests
test:
    go test ./...

# whole jobs a second, and where one job's time goes
bench:
    go test -run '^$' -bench BenchmarkSubmit ./mesh/node

# logits, texts and tokens a second beside llama.cpp; needs Node.js
compare:
    wasm-examples/generate/compare.sh

# format, vet, staticcheck
lint:
    .ci/lint

# the race detector, also on the simulations that CI runs only without it
race:
    IDLEMESH_RACE_ALL=1 .ci/race

# examples compiled and interpreted, on one processor and on two, more often than in CI
deterministic:
    IDLEMESH_RUNS=3 go test -count=1 -run TestDeterministic ./sandbox

# ten seconds of each fuzz test
fuzz:
    .ci/fuzz

# a mesh of three processes with simulated GPUs
dev:
    go run ./cli/meshctl dev

# a first job, from the sources
demo:
    go run ./cli/meshctl submit ./wasm-examples/search --input corpus="$(go env GOROOT)/src/net" --wait -- "how does the resolver choose between IPv4 and IPv6"
