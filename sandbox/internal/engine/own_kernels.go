package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"unsafe"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

// maxChecked limits the validated own kernels that a run keeps between two calls.
const maxChecked = 64

// ownKernels holds a module's kernels for one run. Validating a kernel costs no fuel, so the cache of validated kernels
// is invisible to the guest, and need not be part of a snapshot.
type ownKernels struct {
	byName  map[string][]byte // shared with the module
	checked map[string]*custom.Kernel
}

// embeddedKernels returns a copy of the kernels that a module carries, and their total size.
func embeddedKernels(wasm []byte) (byName map[string][]byte, size uint64) {
	byName = map[string][]byte{}
	for _, code := range custom.Embedded(wasm) {
		byName[custom.Name(code)] = bytes.Clone(code)
		size += uint64(len(code))
	}
	return byName, size
}

// open returns the named kernel, and validates its code on first use.
func (o *ownKernels) open(name string) (*custom.Kernel, error) {
	if k := o.checked[name]; k != nil {
		return k, nil
	}
	if o.byName[name] == nil {
		return nil, fmt.Errorf("the module has no kernel %.100q; mark the function with //idlemesh:kernel in Go, "+
			"MESH_KERNEL in C or idlemesh::kernel! in Rust, and let meshctl submit build the directory", name)
	}
	k, err := custom.Open(o.byName[name])
	if err != nil {
		return nil, err
	}
	k.Tag = 1 + uint32(slices.Index(slices.Sorted(maps.Keys(o.byName)), name))
	o.checked[name] = k
	return k, nil
}

// beginCall empties a full cache. Within a call each kernel is validated once, so that the call's commands do not
// depend on what the cache has held before.
func (o *ownKernels) beginCall() {
	if o.checked == nil || len(o.checked) >= maxChecked {
		o.checked = map[string]*custom.Kernel{}
	}
}

var errNoOwnKernels = errors.New("the job has not asked for own kernels; submit it with a newer meshctl")

// mapItems implements the host function map.
func mapItems(ctx context.Context, r *run, mem api.Memory, s []uint64) (uint64, error) {
	if !r.spec.Kernels.Has(kernel.Custom) {
		return 1, errNoOwnKernels
	}
	r.gpu.own.beginCall()
	m, err := r.readMap(mem, s[0])
	if err != nil {
		return 1, err
	}
	if r.spec.Kernels.HasLaunch() {
		err = r.runList(mem, []kernel.Command{{Op: kernel.Launch}}, []listedMap{m}, 1)
		return status(err), err
	}
	var usage custom.Usage
	defer r.profileJoined(m.kernel.Name, &usage)()
	_, err = kernels(func(context.Context, *run, api.Memory, []uint64) (_ uint64, err error) {
		usage, err = m.kernel.RunJoined(mapDevice{r}, &m.Map)
		return 0, err
	})(ctx, r, mem, s)
	m.storeEstimate(mem)
	return status(err), err
}

func (m *listedMap) storeEstimate(mem api.Memory) {
	const estimateOffset = 68
	if m.err == nil {
		mem.WriteUint32Le(uint32(m.address)+estimateOffset, m.Estimate)
	}
}

// readMap decodes the kernel.MapRequest at an address, and opens its kernel.
func (r *run) readMap(mem api.Memory, address uint64) (m listedMap, err error) {
	var q kernel.MapRequest
	if err := readGuest(mem, address, unsafe.Slice(&q, 1)); err != nil {
		return m, err
	}
	if q.ArgumentCount > kernel.MaxArguments {
		return m, fmt.Errorf("a kernel has at most %d arguments, not %d", kernel.MaxArguments, q.ArgumentCount)
	}
	m.address, m.Map = address, kernel.Map{
		First: q.First, Items: q.Items, Rows: kernel.Operand{Buffer: q.Rows, Offset: q.RowsOffset}, RowSize: q.RowSize,
		Cells: kernel.Operand{Buffer: q.Cells, Offset: q.CellsOffset}, Sums: q.Sums, Minima: q.Minima, Maxima: q.Maxima,
		Arguments: make([]kernel.Argument, q.ArgumentCount), Fuel: q.Fuel, Estimate: q.Estimate,
	}
	name, ok := guestText(mem, uint64(q.Name), uint64(q.NameSize), maxText)
	if !ok {
		return m, errors.New("the kernel's name lies outside the module's memory")
	}
	if err := readGuest(mem, uint64(q.Arguments), m.Arguments); err != nil {
		return m, err
	}
	m.kernel, err = r.gpu.own.open(name)
	return m, err
}

// bytesOf returns the memory of structs that have the guest's layout, as they do on every supported platform.
func bytesOf[T kernel.MapRequest | kernel.Argument | kernel.Command](values []T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(values))), uintptr(len(values))*unsafe.Sizeof(*new(T)))
}

func readGuest[T kernel.MapRequest | kernel.Argument](mem api.Memory, address uint64, into []T) error {
	b, err := span(mem, address, uint64(len(bytesOf(into))))
	copy(bytesOf(into), b)
	return err
}

// A mapDevice makes the device calls of map and launch. They are recorded, traced and charged as if the guest had made
// them.
type mapDevice struct{ r *run }

func (d mapDevice) Alloc(size uint64) (kernel.Buffer, error) {
	b, err := alloc(d.r.life.ctx, d.r, nil, []uint64{size})
	return kernel.Buffer(b), err
}

func (d mapDevice) Free(b kernel.Buffer) error { return d.r.life.acc.Free(b) }

func (d mapDevice) Write(b kernel.Buffer, off uint64, p []byte) error {
	d.r.sys.moved += uint64(len(p))
	return d.r.life.acc.Write(b, off, p)
}

func (d mapDevice) Read(b kernel.Buffer, off uint64, p []byte) error {
	d.r.gpu.settling = d.r.spec.Kernels.HasLaunch()
	defer func() { d.r.gpu.settling = false }()
	return d.r.life.acc.Read(b, off, p)
}

func (d mapDevice) Submit(cmds []kernel.Command) (kernel.Event, error) {
	r := d.r
	r.waitWhilePaused()
	r.fuel.take(uint64(len(cmds)) * sandbox.EachFuel)
	r.gpu.sent = bytesOf(cmds)
	return r.life.acc.Submit(cmds)
}

// accumulateOutsideKernel implements the accumulator imports for a module's ordinary code, and traps. A module imports
// these functions only so that its kernels can call them.
func accumulateOutsideKernel(_ context.Context, r *run, _ api.Memory, _ []uint64) {
	r.stop(sandbox.Trapped, "an accumulator was used outside a kernel; run the function through map")
}
