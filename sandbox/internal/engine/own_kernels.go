package engine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

// maxChecked limits the validated own kernels that a run caches.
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
	if o.checked == nil || len(o.checked) >= maxChecked {
		o.checked = map[string]*custom.Kernel{}
	}
	o.checked[name] = k
	return k, nil
}

// mapItems implements the host function map.
func mapItems(ctx context.Context, r *run, mem api.Memory, s []uint64) (uint64, error) {
	const estimateOffset = 68
	if !r.spec.Kernels.Has(kernel.Custom) {
		return 1, errors.New("the job has not asked for own kernels; submit it with a newer meshctl")
	}
	address := s[0]
	name, m, err := readMap(mem, address)
	if err != nil {
		return 1, err
	}
	k, err := r.gpu.own.open(name)
	if err != nil {
		return 1, err
	}
	var usage custom.Usage
	defer r.profileOwnKernel(name, &usage)()
	_, err = kernels(func(context.Context, *run, api.Memory, []uint64) (_ uint64, err error) {
		usage, err = k.Run(mapDevice{r}, m)
		return 0, err
	})(ctx, r, mem, s)
	mem.WriteUint32Le(uint32(address)+estimateOffset, m.Estimate)
	return status(err), err
}

// readMap decodes the kernel.MapRequest at an address.
func readMap(mem api.Memory, address uint64) (name string, _ *kernel.Map, _ error) {
	var q kernel.MapRequest
	if err := decodeGuest(mem, address, &q); err != nil {
		return "", nil, err
	}
	if q.ArgumentCount > kernel.MaxArguments {
		return "", nil, fmt.Errorf("a kernel has at most %d arguments, not %d", kernel.MaxArguments, q.ArgumentCount)
	}
	m := &kernel.Map{
		First: q.First, Items: q.Items, Rows: kernel.Operand{Buffer: q.Rows, Offset: q.RowsOffset}, RowSize: q.RowSize,
		Cells: kernel.Operand{Buffer: q.Cells, Offset: q.CellsOffset}, Sums: q.Sums, Minima: q.Minima, Maxima: q.Maxima,
		Arguments: make([]kernel.Argument, q.ArgumentCount), Fuel: q.Fuel, Estimate: q.Estimate,
	}
	name, ok := guestText(mem, uint64(q.Name), uint64(q.NameSize), maxText)
	if !ok {
		return "", nil, errors.New("the kernel's name lies outside the module's memory")
	}
	return name, m, decodeGuest(mem, uint64(q.Arguments), m.Arguments)
}

func decodeGuest(mem api.Memory, address uint64, into any) error {
	b, err := span(mem, address, uint64(binary.Size(into)))
	if err == nil {
		_, err = binary.Decode(b, binary.LittleEndian, into)
	}
	return err
}

// A mapDevice makes the device calls of map. They are recorded, traced and charged as if the guest had made them.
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
	return d.r.life.acc.Read(b, off, p)
}

func (d mapDevice) Submit(cmds []kernel.Command) (ev kernel.Event, err error) {
	r := d.r
	r.waitWhilePaused()
	r.fuel.take(uint64(len(cmds)) * sandbox.EachFuel)
	if r.gpu.sent, err = binary.Append(nil, binary.LittleEndian, cmds); err != nil {
		return 0, err
	}
	return r.life.acc.Submit(cmds)
}

// accumulateOutsideKernel implements the accumulator imports for a module's ordinary code, and traps. A module imports
// these functions only so that its kernels can call them.
func accumulateOutsideKernel(_ context.Context, r *run, _ api.Memory, _ []uint64) {
	r.stop(sandbox.Trapped, "an accumulator was used outside a kernel; run the function through map")
}
