//go:build slow && linux

package systemtest

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
)

// eightGPUs lists each GPU's index in NVML, compute capability, memory in MiB and name. No GPU has the same index in
// CUDA and in NVML.
const eightGPUs = `5 89 8188 Fake A
7 86 12288 Fake B
4 75 6144 Fake C
6 80 16384 Fake D
1 90 20480 Fake E
0 70 4096 Fake F
3 120 10240 Fake G
2 86 3072 Fake H
`

const (
	gpuCount   = 8
	gpuCredits = 100

	// These are indexes in NVML.
	noGPU = -1
	gpuC  = 4
	gpuD  = 6
	gpuE  = 1
)

// fakeCUDA gives a party the fake CUDA driver, which computes with PoCL. Files in the mesh's directory control it; see
// gpu/device/cuda/testdata/machine.h.
func (m mesh) fakeCUDA(party, gpus string, flags ...string) {
	proctest.Need(m, "gcc", "/usr/include/CL/cl.h")
	m.WriteFile("gpus", []byte(gpus))
	flags = append(flags, "-l:libOpenCL.so.1", fmt.Sprintf("-DMACHINE=%q", m.Dir),
		fmt.Sprintf("-DKERNELS=%q", proctest.Source(m, "gpu/device/internal/simt/kernels")))
	m.library("libcuda.so.1", "gpu/device/cuda/testdata/libcuda.c", flags...)
	m.AddEnv(party, "LD_LIBRARY_PATH="+m.Path("lib"))

	// This fills PoCL's cache. Compiling on a busy machine could exceed a worker's time to start.
	source := m.WriteFile("init.c", []byte("int cuInit(int); int main() { return cuInit(0); }"))
	m.tool("gcc", "-o", "init", source, m.Path("lib/libcuda.so.1"))
	m.tool(m.Path("init"))
}

// library compiles a file of the repository to a shared library in the directory lib.
func (m mesh) library(name, source string, flags ...string) {
	m.Check(os.MkdirAll(m.Path("lib"), 0o700))
	args := []string{"-shared", "-fPIC", "-O1", "-w", "-o", m.Path("lib", name), proctest.Source(m, source)}
	m.tool("gcc", append(args, flags...)...)
}

// A gpuMesh has one provider with eightGPUs.
type gpuMesh struct{ mesh }

// TestEightGPUs sells unlike GPUs from one node, with default flags and the fake CUDA and NVML drivers. One GPU is
// reclaimed, one fails and recovers, one runs out of memory, and a task uses two. The bills are read from the ledger.
func TestEightGPUs(t *testing.T) {
	t.Parallel()
	m := gpuMesh{newPoCLMesh(t)}
	m.fakeCUDA(provider, eightGPUs)
	m.library("libnvidia-ml.so.1", "gpu/device/nvml/testdata/fake.c")
	m.AddEnv(provider, "FAKE_NVML="+m.Path("nvml"))
	m.ownerUses(noGPU)

	m.checkDoctor()
	m.sellAll()
	interrupted, pair := m.reclaimAndBreak()
	m.repair()
	m.runOutOfMemory()
	m.useTwo()
	m.checkBills(interrupted, pair)

	// A GPU compiles nothing if another has already filled the user's cache.
	if compiled, _ := os.ReadFile(m.Path("jit")); len(compiled) > gpuCount {
		t.Errorf("%d GPUs have compiled %d times despite the JIT cache", gpuCount, len(compiled))
	}
	m.Run(provider, "node", "pause")
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", m.Node(provider).Pid))
	for _, list := range threads {
		children, _ := os.ReadFile(list)
		equal(t, "workers that survive a pause", string(children), "")
	}
}

// checkDoctor requires doctor to try each GPU, and to find its sensors by UUID. Other checks may fail on this machine.
func (m gpuMesh) checkDoctor() {
	var checks []struct{ Check, State, Found string }
	out, _ := m.Try(provider, "doctor", "-o", "json")
	m.Check(json.Unmarshal([]byte(out), &checks))
	indexes := ""
	for _, c := range checks {
		_, index, found := strings.Cut(c.Found, "sensors: Fake ")
		if found && strings.HasPrefix(c.Check, "cuda:") && c.State == "ok" {
			indexes += index[:1]
		}
	}
	equal(m, "the sensors in "+out, indexes, "57461032")
}

func (m gpuMesh) sellAll() {
	// A fake GPU has neither the speed nor the memory that it reports.
	m.StartGateway("--parameter=test_claims=false", "--parameter=fee_ppm=0", "--parameter=newcomer_holdback_ppm=0")
	m.AddTenant(tenant, gpuCredits)
	m.WriteFile("instant", nil)
	m.StartProvider(provider)
	m.AwaitLog(provider, "for sale")
	await(m.mesh, gpuCount, func() int { return m.Logged("device measured") })
	await(m.mesh, gpuCount, m.available)
	m.remove("instant")
	m.Run(provider, "node", "status")
	equal(m, "offers", m.offers(), gpuCount)
	equal(m, "the GPUs of eight tasks", gpusOf(m.finish(m.submit("--shards", "8"))), "ABCDEFGH")
}

// reclaimAndBreak has the owner take back C, and E fail, while a task runs on each GPU. It then runs a task on two of
// the others.
func (m gpuMesh) reclaimAndBreak() (interrupted, pair string) {
	// Only tasks of this size have a price, and PoCL would be slow to compute them. Each is held when it is half done.
	m.WriteFile("instant", nil)
	for i := range gpuCount {
		m.WriteFile(control("hold", i), []byte("1000\n"))
	}
	interrupted = m.submit("--shards", "8", "--", "2048", "2000")
	for i := range gpuCount {
		m.awaitHeld(i)
	}
	m.ownerUses(gpuC)
	m.WriteFile(control("broken", gpuE), nil)
	await(m.mesh, "free free reclaimed free failed free free free", m.states)
	for i := range gpuCount {
		m.remove(control("hold", i))
	}
	j := m.finish(interrupted)
	m.Run(provider, "node", "status")
	var attempts []int
	for _, t := range j.Tasks {
		attempts = append(attempts, t.Attempt)
	}
	slices.Sort(attempts)
	equal(m, "attempts", fmt.Sprint(attempts), "[1 1 1 1 1 1 2 2]")
	m.Match(gpusOf(j), "^[^CE]{8}$")
	await(m.mesh, gpuCount-2, m.available)
	pair = m.submit("--gpus", "2", "--", "2048", "2000")
	m.finish(pair)
	m.remove("instant")
	return interrupted, pair
}

// repair lets E recover, and expects it to be sold again.
func (m gpuMesh) repair() {
	m.remove(control("broken", gpuE))
	await(m.mesh, "free free reclaimed free free free free free", m.states)
	m.finish(m.submit("--gpu", "Fake E"))
}

// runOutOfMemory fails an allocation within the quota on E, and expects the task to run again on D.
func (m gpuMesh) runOutOfMemory() {
	m.WriteFile(control("full", gpuE), nil)
	m.WriteFile(control("hold", gpuD), nil)
	m.remove(control("waiting", gpuD))
	m.submit("--gpu", "Fake D", "--min-vram", "13GiB")
	m.awaitHeld(gpuD)
	starved := m.submit("--min-vram", "13GiB", "--", "400") // The worker keeps freed buffers of the default size.
	m.AwaitLog(provider, "within the quota")
	m.remove(control("hold", gpuD))
	equal(m, "the GPU of the second attempt", gpusOf(m.finish(starved)), "D")
	m.remove(control("full", gpuE))
}

// useTwo runs a task on two GPUs, and replays its transcript.
func (m gpuMesh) useTwo() {
	await(m.mesh, gpuCount-1, m.available)
	out := m.Run(tenant, "submit", "eigen", "--gpus", "2", "--transcript")
	names := regexp.MustCompile("Fake .").FindAllString(out, -1)
	slices.Sort(names)
	equal(m, "the GPUs in "+out, len(slices.Compact(names)), 2)
	m.Match(out, `^the largest eigenvalue is 2\.3793$`)
	m.Run(tenant, "job", "replay")
	m.fails(3, "has fewer than 9 GPUs", tenant, "submit", "eigen", "--gpus", "9")
}

// checkBills requires that the tenant has paid for the finished attempts and the reclaimed one, all to the one node.
func (m gpuMesh) checkBills(interrupted, pair string) {
	for id, reclaimed := range map[string]int{interrupted: 1, pair: 0} {
		paidMore := 0
		for _, t := range m.job(id).Tasks {
			lastAttempt := t.priceOf(t.Receipt.Usage.Work)
			if t.Price > lastAttempt {
				paidMore++
			}
			if t.Price <= 3 || t.Price < lastAttempt || t.Price >= 2*lastAttempt {
				m.Errorf("the last attempt of %+v is worth %v", t, lastAttempt)
			}
			equal(m, "FLOP", t.Receipt.Usage.FLOP, 2*2048*2048*2000)
		}
		equal(m, "tasks that cost more than their last attempt", paidMore, reclaimed)
	}
	var paid record.Amount
	for id := range strings.FieldsSeq(m.Run(tenant, "job", "list", "-o", "name")) {
		for _, t := range m.job(id).Tasks {
			paid += t.Price
		}
	}
	var balance struct {
		Free   record.Amount `json:"free_ucr"`
		Earned record.Amount `json:"earned_ucr"`
	}
	m.Decode(&balance, tenant, "ledger", "balance")
	equal(m, "the tenant's balance", balance.Free, gpuCredits*record.Credit-paid)
	m.Decode(&balance, tenant, "ledger", "balance", m.job(pair).Tasks[0].Provider)
	equal(m, "the provider's earnings", balance.Earned, paid)
	const tasks, lostAttempts = 21, 3
	equal(m, "leases", m.entries("lease"), tasks+lostAttempts)
	m.Run(tenant, "ledger", "verify")
}

// control names a file that controls one fake GPU.
func control(kind string, gpu int) string { return fmt.Sprint(kind, ".", gpu) }

func (m gpuMesh) awaitHeld(gpu int) {
	m.Until(fmt.Sprint("a task on GPU ", gpu), func() bool { return m.exists(control("waiting", gpu)) })
}

// ownerUses starts the owner's process on one GPU, and ends it on all others.
func (m gpuMesh) ownerUses(gpu int) {
	var sensors []byte
	for i := range gpuCount {
		processes := 0
		if i == gpu {
			processes = 1
		}
		sensors = fmt.Appendf(sensors, "1 0 40 30000 %d -1 0 0 0\n", processes)
	}
	m.Check(os.Rename(m.WriteFile("nvml.new", sensors), m.Path("nvml")))
}

func (m gpuMesh) states() string {
	var states []string
	for _, d := range m.devices(provider) {
		states = append(states, d.Offer.State)
	}
	return strings.Join(states, " ")
}

// available counts the GPUs that could start a task. The gateway answers, so this shows what the node has advertised.
func (m gpuMesh) available() (count int) {
	var quote struct {
		Offers []struct {
			WhyNot []string `json:"why_not"`
		}
	}
	m.tryDecode(&quote, "submit", "eigen", "--dry-run")
	for _, offer := range quote.Offers {
		if offer.WhyNot == nil {
			count++
		}
	}
	return count
}

// submit opts out of checks, which would find that the fake GPUs skip their kernels while the file "instant" exists.
func (m gpuMesh) submit(args ...string) string {
	return m.detach(append([]string{"eigen", "--audit", "none"}, args...)...)
}

func (m gpuMesh) finish(id string) job {
	m.Helper()
	j := m.awaitJob(id, func(j job) bool { return j.Ended != nil })
	if !j.all(task.succeeded) {
		m.Fatalf("the job ended as %+v", j)
	}
	return j
}

// gpusOf returns the sorted letters of the GPUs on which a job's tasks ended.
func gpusOf(j job) string {
	var letters []string
	for _, t := range j.Tasks {
		letters = append(letters, strings.TrimPrefix(t.Device.Model, "Fake "))
	}
	slices.Sort(letters)
	return strings.Join(letters, "")
}
