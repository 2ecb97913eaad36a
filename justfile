# Every recipe is one command that also works without just.

# Build bin/meshctl
build:
    go build -o bin/meshctl ./cli/meshctl

# Build archives, packages and images in dist/, for all targets or for host, linux/arm64 and so on
[positional-arguments]
dist *targets:
    go run -C cli/dist -trimpath . "$@"

# Build dist/kit.tar.xz, which tests and times a GPU on a machine without a network or Go
kit:
    python3 cli/dist/kit/build.py

# Change the module path to the published address, so that go install works
address path:
    cli/dist/address.sh {{quote(path)}}

# Run the quick tests
test:
    go test ./...

# Run the stages of CI, or the named ones
[positional-arguments]
check *names:
    .ci/run "$@"

# Run a campaign or some of its parts, or list the campaigns
[positional-arguments]
campaign *names:
    .ci/campaign "$@"

# Install with go install and from the archive, and use each without a clone
installs:
    cli/dist/checks/installs.sh

# Measure job latency and throughput
bench:
    go test -tags slow -run '^$' -bench 'Submit|SeparateProvider' ./mesh/node

# Run jobs at a steady rate on a mesh of processes, and fail if a node's memory or other resources keep growing
soak time="30m" jobs="51000":
    go test -tags slow -timeout 0 -run '^$' -bench Soak -benchtime 1x ./cli/meshctl -soak-time {{time}} -soak-jobs {{jobs}}

# Offer a mesh of processes ten times its capacity, and measure goodput, memory and another tenant's latency
overload:
    go test -tags slow -timeout 0 -run '^$' -bench Overload -benchtime 1x ./cli/meshctl

# Count the copies that a gateway sends of a 200 MB input to 8 providers
swarm:
    IDLEMESH_INPUT_MB=200 go test -tags slow -count=1 -v -run TestGatewaySendsAnInputOnce ./mesh/node

# Measure ten gateways with many providers
scale providers="5000":
    IDLEMESH_PROVIDERS={{providers}} go test -tags slow -run '^$' -bench Scale -benchtime 20x ./mesh/node

# Call a service across every pair of open, NAT, symmetric NAT and UDP-blocked networks; needs root
networks:
    go test -tags slow -count=1 -timeout 0 -v -run TestDirectPaths ./cli/internal/systemtest

# Run 2,000 jobs on processes that crash, pause, lose links, fill their disks and have their clocks jump; needs root
chaos:
    go test -tags slow -count=1 -timeout 0 -v -run TestChaos/full ./cli/meshctl -chaos-jobs 2000

# Run the seeded simulation of faults with many seeds
simulate seeds="2000":
    IDLEMESH_SEEDS={{seeds}} go test -tags slow -count=1 -timeout 0 -run 'TestSimulation$' ./mesh/node

# Check that the simulation finds a planted bug for each of its invariants
mutants:
    .ci/mutants invariants

# Run the comparisons below, and compare logits, tokens and speed with llama.cpp; needs Node.js and CMake
compare: compare-onnx compare-training compare-models
    wasm-examples/generate/compare.sh

# Compare the ONNX runner's results and speed with onnxruntime; installs PyTorch
compare-onnx:
    wasm-examples/onnx/compare.sh

# Compare the speed and the memory of a training step with eager PyTorch
compare-training: (python-speed "speed" "3")

# Run a measuring script of cli/python/tests: speed ROUNDS, pipeline_speed ROUNDS, state_download ROUNDS or preparation
python-speed script *args: build
    .ci/install python
    bash -c 'source .ci/env && env -u GOGC -u GOMEMLIMIT IDLEMESH_MESHCTL="$PWD/bin/meshctl" PYTHONPATH="$PWD/cli/python" python cli/python/tests/{{script}}.py {{args}}'

# Run the tests or benchmarks of meshctl serve with these flags of go test, after .ci/install system tools python
[positional-arguments]
serving *flags:
    bash -c 'source .ci/env && go test -tags slow -count=1 -timeout 0 -v ./cli/internal/cmd/servecmd "$@"' - "$@"

# Compare a trained model's perplexity and fine-tuning with transformers, llama.cpp and peft; installs PyTorch
compare-models:
    cli/internal/cmd/servecmd/compare.sh

# Check that five kernels in Go agree with their twins in C, OpenCL C and NumPy, and compare their CPU time
twins rounds="1" *flags:
    bash -c 'source .ci/env && go test -tags slow -timeout 0 -run "^$" -bench Twins -benchtime {{rounds}}x ./cli/internal/toolchain/gokernel {{flags}}'

# Run and train published PyTorch models beside eager PyTorch, with providers that are killed, leave or cheat
pytorch:
    .ci/campaign accuracy pytorch-models && .ci/campaign pytorch pytorch-faults

# Measure the serving engine; what is llama.cpp, speculation or split
engine-speed what model *flags:
    cli/internal/cmd/servecmd/speed.sh {{what}} {{model}} {{flags}}

# Count the kernels, waits and CPU time of 8B models on a CUDA driver that computes nothing
null-gpu:
    go test -tags slow -count=1 -v -run Budgets -bench WorkerCPU -benchtime 1x ./gpu/device/cuda/nullgpu

# Do the same with model files of the real size, and with long sequences
null-gpu-full:
    go test -tags slow -count=1 -timeout 0 -v ./gpu/device/cuda/nullgpu -full-size -large

# Save a task with much device memory and resume it in another worker; needs that much RAM and disk
large-snapshot gib="8":
    go test -tags slow -count=1 -v -run TestLargeDeviceStateIsResumed ./sandbox -state-mib $(({{gib}} * 1024))

# Test the OpenCL backend with a published model and with small work-groups
opencl:
    go test -tags slow -count=1 -timeout 0 -v -run TestOpenCLNode ./cli/internal/systemtest
    go test -tags slow -count=1 -timeout 0 -v ./gpu/device/opencl -group 64

# Run the GPU kernels under Oclgrind, which finds data races and invalid accesses
oclgrind:
    gpu/device/opencl/check-oclgrind.sh

# Compare a published model's logits and adapters on every backend, and move a generation between two of them
exact:
    .ci/campaign gpu exactness

# Run the NEON kernels and a job under qemu
arm64:
    gpu/device/cpu/check-arm64.sh full

# Run the Windows build under Wine, with a fake NVIDIA driver
windows:
    go test -tags slow -count=1 -timeout 0 -v -run TestWindows ./cli/internal/systemtest

# Sell eight fake GPUs from one node, and reclaim, break and combine them
devices:
    go test -tags slow -count=1 -timeout 0 -v -run TestEightGPUs ./cli/internal/systemtest

# Run a provider with each kind of cheat until it is caught
cheats:
    go test -tags slow -count=1 -timeout 0 -v -run 'TestEveryCheat|TestCheatsOnClaims' ./cli/meshctl

# Have a gateway with a hundredth of its provider's speed check parts of tasks
parts task="120s":
    go test -tags slow -count=1 -timeout 0 -v -run TestSlowGatewayChecksParts ./mesh/node -parts-task {{task}}

# Check many honest runs, none of which may fail
honest runs="100000" device="cpu":
    go test -tags slow -count=1 -timeout 0 -run 'TestHonest(Runs|Segments)Pass' ./mesh/internal/check -checks {{runs}} -device {{device}}

# Run generated modules that probe limits, all of which must leave their provider paid and unpunished
probes modules="500":
    go test -count=1 -timeout 0 -v -run TestProbesOfLimits ./mesh/node -probes {{modules}}

# Check a trained model under batching, preemption and failover
honest-model checks="1000":
    go test -tags slow -count=1 -timeout 0 -v -run TestHonestModelRunsPass ./mesh/node -model-checks {{checks}}

# Check generation and training on an inexact device, both honest and cheating
inexact seeds="10":
    go test -tags slow,models -count=1 -timeout 0 -v -run TestInexactModels ./mesh/internal/check -inexact-seeds {{seeds}}

# Simulate 90 days of each way to cheat
incentives seeds="1000":
    go test -tags slow -count=1 -timeout 0 -v -run TestCheatingEarnsLess ./ledger/account -incentive-seeds {{seeds}}

# Run the linters
lint:
    .ci/run format lint

# Run the race detector, including the slow tests
race:
    .ci/campaign hardening races

# Check that the examples are deterministic, with more runs than in CI
deterministic:
    IDLEMESH_RUNS=3 go test -tags slow -count=1 -run TestDeterministic ./sandbox

# Run every fuzz target for ten seconds
fuzz:
    FUZZ_TIME=10s .ci/campaign hardening fuzzing

# Start a local mesh of three nodes with simulated GPUs
dev:
    go run ./cli/meshctl dev

# Run a first job from the sources
demo:
    go run ./cli/meshctl submit search --input corpus=docs -- -k 1 "which ports must the firewall open"

# Redraw the README's picture from real output
picture:
    .github/demo.sh
