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
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/kernel"
)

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

// OwnKernels returns the runner of the backend's own kernels.
func (b *Backend) OwnKernels() *offload.Runner { return &b.own }

// compileOwn has the driver compile an own kernel from OpenCL C.
func (b *Backend) compileOwn(p *ir.Program, optimize bool) (_ offload.Compiled, err error) {
	if lacked := b.device.lackedForOwnKernels; lacked != "" {
		return nil, fmt.Errorf("%w: it lacks %s", offload.ErrUnsupported, lacked)
	}
	k := &ownKernel{backend: b}
	if err = k.build(emit.OpenCL(p), optimize); err != nil {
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
func (k *ownKernel) build(source string, optimize bool) (err error) {
	b := k.backend
	defer b.compiler.Begin()()
	if k.program, err = b.buildSource(source, optimize); err != nil {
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

// Fits implements offload.Compiled. OpenCL does not say what a driver reserves.
func (k *ownKernel) Fits() bool { return true }

// Launch implements offload.Compiled.
func (k *ownKernel) Launch(decoded *operand.Call, cmds []kernel.Command) (time.Duration, error) {
	b := k.backend
	b.running.Lock()
	defer b.running.Unlock()
	c, err := b.placeCall(decoded, cmds)
	if err != nil {
		return 0, err
	}
	args := &struct {
		global, local uintptr
		events        [2]uintptr
	}{global: (uintptr(c.Items) + emit.GroupSize - 1) / emit.GroupSize * emit.GroupSize, local: emit.GroupSize}
	s := k.setArguments(c)
	if s == success {
		s = call(b.cl.enqueueNDRange, b.queue, k.function, 1, 0, uintptr(unsafe.Pointer(&args.global)),
			uintptr(unsafe.Pointer(&args.local)), 0, 0, uintptr(unsafe.Pointer(&args.events[0])))
	}
	if s != success { // Nothing has run, so the device is still usable.
		return 0, fmt.Errorf("%w: launch it: %w", offload.ErrCompiler, s)
	}
	return b.await(&args.events)
}

// placeCall returns a call like decoded, whose ranges each lie in one memory object.
func (b *Backend) placeCall(decoded *operand.Call, cmds []kernel.Command) (*operand.Call, error) {
	placed, err := b.place(cmds)
	if err != nil {
		return nil, err
	}
	c := new(operand.Call)
	if len(placed) == len(cmds) {
		c.Decode(placed)
	}
	if c.Items == 0 || c.Report.Offset%8 != 0 || c.Cells.Offset%8 != 0 { // Only a cut through a large buffer does this.
		return nil, fmt.Errorf("%w: the operands of an own kernel need buffers of their own", ErrTooLarge)
	}
	c.Uniforms = decoded.Uniforms
	return c, nil
}

func (k *ownKernel) setArguments(c *operand.Call) status {
	b := k.backend
	var mems []uintptr
	var offsets []uint64
	for _, r := range emit.Ranges(c) {
		mems, offsets = append(mems, b.lookup(r.Buffer).mem), append(offsets, r.Offset)
	}
	mems[emit.ConstantsRange] = k.constants.mem
	words := emit.Parameters(c, offsets)
	s := call(b.cl.setKernelArg, k.function, uintptr(len(mems)), uintptr(8*len(words)), uintptr(unsafe.Pointer(&words[0])))
	for i := 0; i < len(mems) && s == success; i++ {
		s = call(b.cl.setKernelArg, k.function, uintptr(i), unsafe.Sizeof(mems[i]), uintptr(unsafe.Pointer(&mems[i])))
	}
	return s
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
