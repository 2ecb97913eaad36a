package sandbox_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

// fakeGPU is followed by a directory in the name of a device that pretends to have a CUDA driver.
const fakeGPU = "cuda:fake:"

// A driverBackend misbehaves while a file with the name of a condition exists in its directory.
type driverBackend struct {
	*cpu.Backend
	dir string
}

func openFakeGPU(dir string) *device.Device {
	return device.New(driverBackend{cpu.New(1 << 30), dir}, 0)
}

func (b driverBackend) is(condition string) bool {
	_, err := os.Stat(filepath.Join(b.dir, condition))
	return err == nil
}

func (driverBackend) Info() kernel.Info {
	return kernel.Info{Model: "fake", Backend: "cuda", VRAM: 1 << 30}
}
func (driverBackend) ContextMemory() uint64 { return 300 << 20 }

func (b driverBackend) Exclusive() bool { return b.is("exclusive") }

func (b driverBackend) Prepare() error { return b.useCache("check ") }

// useCache logs the names of the earlier users that it finds in the JIT cache, and adds its own.
func (b driverBackend) useCache(name string) error {
	dir := os.Getenv("CUDA_CACHE_PATH")
	if dir == "" {
		return nil
	}
	path := filepath.Join(dir, "index")
	users, _ := os.ReadFile(path)
	return errors.Join(os.WriteFile(filepath.Join(b.dir, "found"), users, 0o600), os.MkdirAll(dir, 0o700),
		os.WriteFile(path, append(users, name...), 0o600))
}

func (b driverBackend) Alloc(size uint64) (kernel.Buffer, error) {
	if b.is("full") {
		return 0, errors.New("out of memory")
	}
	if b.Exclusive() {
		holder := filepath.Join(b.dir, "holder")
		text, _ := os.ReadFile(holder)
		if pid, _ := strconv.Atoi(string(text)); pid != os.Getpid() && sandbox.IsWorker(pid) {
			return 0, errors.New("error 46")
		}
		if err := os.WriteFile(holder, []byte(strconv.Itoa(os.Getpid())), 0o600); err != nil {
			return 0, err
		}
	}
	return b.Backend.Alloc(size)
}

func (b driverBackend) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	switch tenant := cmds[0].Params[0] != 0; {
	case b.is("hung") && tenant:
		select {}
	case b.is("hung"), b.is("broken"):
		return errors.New("the GPU is broken")
	case tenant:
		if err := b.useCache("tenant "); err != nil {
			return err
		}
	}
	return b.Backend.Launch(stop, cmds)
}

func runFill(t *testing.T, p *sandbox.Pool, tenant string, vram uint64) {
	t.Helper()
	wasm := filling(7, 0).wasm()
	s := spec(wasm)
	s.Limits.VRAM = vram
	if res, err := p.Execute(t.Context(), tenant, s, newHost(wasm)); err != nil || res.End != sandbox.Exited {
		t.Fatalf("%s: %+v, %v", tenant, res, err)
	}
}

func TestJITCacheIsWrittenOnlyByChecks(t *testing.T) {
	dir := t.TempDir()
	p := openPool(t, sandbox.Config{Device: fakeGPU + dir, Dir: t.TempDir()})
	p.Devices()[0].SetWithdrawn(true) // A spare could be started before the check has filled the cache.
	if _, err := p.Devices()[0].Check(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, tenant := range []string{"alice", "bob"} {
		runFill(t, p, tenant, 1<<20)
		if found, err := os.ReadFile(filepath.Join(dir, "found")); err != nil || string(found) != "check " {
			t.Errorf("%s found %q in the cache, %v", tenant, found, err)
		}
	}
}

// newIdlePool returns a pool that starts no spares, because its Run is called only to close it.
func newIdlePool(t *testing.T, c sandbox.Config) *sandbox.Pool {
	p := sandbox.NewPool(c)
	t.Cleanup(func() {
		if err := p.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return p
}

func TestIdleWorkersMakeRoomForContexts(t *testing.T) {
	p := newIdlePool(t, sandbox.Config{Device: fakeGPU + t.TempDir()})
	for _, step := range []struct {
		tenant          string
		available, vram uint64
		workers         int
	}{{"a", 0, 100, 1}, {"b", 0, 100, 2}, {"c", 0, 100, 3}, {"d", 0, 600, 2}, {"e", 700, 600, 1}} {
		p.Devices()[0].SetAvailable(step.available << 20)
		runFill(t, p, step.tenant, step.vram<<20)
		if got := len(p.Processes()); got != step.workers {
			t.Errorf("%+v: %d workers", step, got)
		}
	}
}

func TestWithdrawnDeviceKeepsNoWorker(t *testing.T) {
	p := newIdlePool(t, sandbox.Config{Device: fakeGPU + t.TempDir()})
	d := p.Devices()[0]
	runFill(t, p, "alice", 1<<20)
	if _, err := d.Probe(t.Context()); err != nil || len(p.Processes()) != 2 {
		t.Fatalf("workers %v, want a tenant's and a spare: %v", p.Processes(), err)
	}
	d.SetWithdrawn(true)
	if err := d.StopIdleWorkers(t.Context()); err != nil || len(p.Processes()) != 0 {
		t.Errorf("workers %v are left: %v", p.Processes(), err)
	}
}

// Tenants and checks take turns on a device that fails every process but the first.
func TestExclusiveDeviceServesOneWorkerAtATime(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "exclusive"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p := openPool(t, sandbox.Config{Device: fakeGPU + dir})
	check := func() {
		if _, err := p.Devices()[0].Check(t.Context()); err != nil {
			t.Error(err)
		}
	}
	run := func(tenant string) {
		wasm := filling(7, 0).wasm()
		if res, err := p.Execute(t.Context(), tenant, spec(wasm), newHost(wasm)); err != nil || res.End != sandbox.Exited {
			t.Errorf("%s: %+v, %v", tenant, res, err)
		}
	}
	run("alice")
	run("bob")
	check()
	var wg sync.WaitGroup
	wg.Go(check)
	for _, tenant := range []string{"alice", "bob", "alice"} {
		wg.Go(func() { run(tenant) })
	}
	wg.Wait()
}
