package opencl

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/custom/emit"
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/kernel"
)

// ownGroupSize is the number of items in a work-group. They share nothing, so a small group loses nothing.
const ownGroupSize = 64

// lackedForOwnKernels returns what a device with the given extensions and support of float32 lacks, or "".
func lackedForOwnKernels(extensions string, fp uint64) string {
	for needed := range strings.FieldsSeq(emit.OpenCLExtensions) {
		if !slices.Contains(strings.Fields(extensions), needed) {
			return "the extension " + needed
		}
	}
	if fp&fpDenormals == 0 || fp&fpCorrectDivideAndSqrt == 0 {
		return "subnormal numbers or correctly rounded division in float32"
	}
	return ""
}

// NoteConfinement says that the process can no longer start programs. PoCL starts a linker for each new kernel, and
// ends the process if that fails. Call NoteConfinement before the first launch.
func (b *Backend) NoteConfinement() {
	if strings.Contains(b.device.Description, "Portable Computing Language") {
		b.device.lackedForOwnKernels = "a linker, which a worker may not start; use the device cpu"
	}
}

// LastCompiled returns the latest time at which the driver was compiling an own kernel. It does not wait for a launch.
func (b *Backend) LastCompiled() time.Time { return b.compiler.Last() }

// An ownKernel is a module's kernel that the driver has compiled.
type ownKernel struct {
	backend           *Backend
	program, function uintptr
	constants         buffer
}

// compileOwn has the driver compile an own kernel from OpenCL C.
func (b *Backend) compileOwn(p *ir.Program) (_ offload.Compiled, err error) {
	if lacked := b.device.lackedForOwnKernels; lacked != "" {
		return nil, fmt.Errorf("%w: it lacks %s", offload.ErrUnsupported, lacked)
	}
	k := &ownKernel{backend: b}
	if err = k.build(emit.OpenCL(p)); err != nil {
		err = fmt.Errorf("%w: %w", offload.ErrCompiler, err)
	} else if k.constants, err = b.allocate(uint64(len(p.Constants))); err == nil {
		err = b.check("write", b.upload(k.constants.mem, 0, p.Constants))
	}
	if err != nil {
		k.Release()
		return nil, err
	}
	return k, nil
}

// build compiles OpenCL C source, and sets k.program and k.function. The program stays set if only its entry point
// cannot be created.
func (k *ownKernel) build(source string) (err error) {
	b := k.backend
	defer b.compiler.Begin()()
	if k.program, err = b.buildSource(source); err != nil {
		return err
	}
	var s status
	k.function = create(b.cl.createKernel, k.program, uintptr(unsafe.Pointer(dl.CString(emit.EntryPoint))),
		uintptr(unsafe.Pointer(&s)))
	if s != success {
		return fmt.Errorf("create the kernel: %w", s)
	}
	return nil
}

// Launch implements offload.Compiled.
func (k *ownKernel) Launch(c *kernel.Command, uniforms []uint64) (time.Duration, error) {
	b := k.backend
	b.running.Lock()
	defer b.running.Unlock()
	placed, err := b.place([]kernel.Command{*c})
	if err != nil {
		return 0, err
	}
	c = &placed[0]
	if c.C.Offset%8 != 0 { // Only a cut through a large buffer can have moved it.
		return 0, fmt.Errorf("%w: the cells of an own kernel need a buffer of their own", ErrTooLarge)
	}
	args := &struct {
		mems          [5]uintptr
		parameters    emit.Parameters
		global, local uintptr
		events        [2]uintptr
	}{parameters: emit.ParametersOf(c, uniforms), local: ownGroupSize}
	args.global = (uintptr(c.M) + ownGroupSize - 1) / ownGroupSize * ownGroupSize
	for i, o := range operands(c) {
		args.mems[i] = b.lookup(o.Buffer).mem
	}
	args.mems[4] = k.constants.mem
	s := call(b.cl.setKernelArg, k.function, uintptr(len(args.mems)), unsafe.Sizeof(args.parameters),
		uintptr(unsafe.Pointer(&args.parameters)))
	for i := 0; i < len(args.mems) && s == success; i++ {
		s = call(b.cl.setKernelArg, k.function, uintptr(i), unsafe.Sizeof(args.mems[i]),
			uintptr(unsafe.Pointer(&args.mems[i])))
	}
	if s == success {
		s = call(b.cl.enqueueNDRange, b.queue, k.function, 1, 0, uintptr(unsafe.Pointer(&args.global)),
			uintptr(unsafe.Pointer(&args.local)), 0, 0, uintptr(unsafe.Pointer(&args.events[0])))
	}
	if s != success { // Nothing has run, so the device is still usable.
		return 0, fmt.Errorf("%w: launch it: %w", offload.ErrCompiler, s)
	}
	return b.await(&args.events)
}

// Release implements offload.Compiled.
func (k *ownKernel) Release() {
	cl := k.backend.cl
	if k.function != 0 {
		call(cl.releaseKernel, k.function)
	}
	if k.program != 0 {
		call(cl.releaseProgram, k.program)
	}
	k.backend.release(&k.constants)
}
