//go:build slow && linux && cgo

package cuda_test

import (
	"errors"
	"slices"
	"testing"

	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// openLibrary opens a GPU of the given build of the fake driver with a small buffer, and fails the test if it is lost.
func openLibrary(t *testing.T, lib string, number int) (*cuda.Backend, kernel.Buffer) {
	t.Helper()
	openGPU(t, healthyGPU)
	b, err := cuda.OpenLibrary(lib, number)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	b.OnLost(func(err error) { t.Errorf("lost: %v", err) })
	h, err := b.Alloc(256)
	if err != nil {
		t.Fatal(err)
	}
	return b, h
}

func freeMemory(t *testing.T, b *cuda.Backend) uint64 {
	t.Helper()
	free, ok := b.FreeMemory()
	if !ok {
		t.Fatal("the driver does not report its free memory")
	}
	return free
}

// launchLists launches lists of the given lengths in turn, for a number of rounds. Each length needs a graph of its
// own.
func launchLists(t *testing.T, b *cuda.Backend, h kernel.Buffer, rounds int, lengths ...int) {
	t.Helper()
	for range rounds {
		for _, n := range lengths {
			if err := b.Launch(nil, slices.Repeat([]kernel.Command{fill(h, 1, 1)}, n)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Slow: it loads the fake driver, for which PoCL compiles kernels.
func TestGraphsOfAnOldDriverStayWithinTheirBudget(t *testing.T) {
	b, h := openLibrary(t, driver(t, oldDriver), healthyGPU)
	b.Force(simt.Graphs)
	launchLists(t, b, h, 1, 1)
	before := freeMemory(t, b)
	launchLists(t, b, h, 3, 900, 901, 902, 903)
	if taken := before - freeMemory(t, b); b.Graphs() != 2 || taken != (900+901)*64<<10 {
		t.Errorf("%d graphs take %d bytes, want the first two lists to keep theirs", b.Graphs(), taken)
	}
	launchLists(t, b, h, 20, 2000)
	if taken := before - freeMemory(t, b); b.Graphs() != 1 || taken != 2000*64<<10 {
		t.Errorf("%d graphs take %d bytes, want a new workload to replace the old one", b.Graphs(), taken)
	}
}

// Slow: it loads the fake driver, for which PoCL compiles kernels.
func TestAnAllocationTakesBackTheMemoryOfGraphs(t *testing.T) {
	b, h := openLibrary(t, driver(t, oldDriver), healthyGPU)
	b.Force(simt.Graphs)
	launchLists(t, b, h, 2, 1000)
	if b.Graphs() != 1 {
		t.Fatalf("%d graphs, want one", b.Graphs())
	}
	if _, err := b.Alloc(b.Info().VRAM); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Alloc(freeMemory(t, b) + 1<<20); err != nil || b.Graphs() != 0 {
		t.Errorf("Alloc = %v with %d graphs left, want it to succeed in their place", err, b.Graphs())
	}
	launchLists(t, b, h, 3, 1000) // The driver now refuses the graph, so the kernels are launched one by one.
}

// Slow: it loads the fake driver, for which PoCL compiles kernels.
func TestEnqueueHandsItsKernelsToTheGPU(t *testing.T) {
	lib := driver(t)
	b, h := openLibrary(t, lib, healthyGPU)
	fake, err := dl.Open(lib)
	if err != nil {
		t.Fatal(err)
	}
	wait, err := b.Enqueue([]kernel.Command{fill(h, 1, 1)})
	if err != nil {
		t.Fatal(err)
	}
	if n := fake.Lookup("fake_held_back").Call(); n != 0 {
		t.Errorf("WDDM would hold back %d kernels until the next wait", n)
	}
	if _, err := wait(); err != nil {
		t.Error(err)
	}
}

// Slow: it loads the fake driver, for which PoCL compiles kernels.
func TestAllocationsDoNotSpillIntoSystemMemory(t *testing.T) {
	lib := driver(t)
	other, _ := openLibrary(t, lib, spillingGPU)
	b, _ := openLibrary(t, lib, spillingGPU)
	b.AssumeWDDM()
	const size = fakeMemory * 3 / 8
	for i, backend := range []*cuda.Backend{other, b} {
		if _, err := backend.Alloc(size); err != nil {
			t.Fatalf("allocation %d fits the GPU: %v", i, err)
		}
	}
	if _, err := b.Alloc(size); !errors.Is(err, cuda.ErrMemory) {
		t.Errorf("an allocation beyond the free memory: got %v, want ErrMemory", err)
	}
	if _, err := other.Alloc(size); err != nil {
		t.Errorf("the driver itself has refused the allocation, so it does not spill: %v", err)
	}
}
