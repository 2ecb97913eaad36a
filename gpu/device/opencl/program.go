package opencl

import (
	"fmt"
	"os"
	"regexp"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/device/internal/simt"
)

// OpenCL 1.2 passes whole buffers to a kernel, and a sub-buffer must start at an aligned offset. Every kernel therefore
// gets its operands' offsets in an extra argument, and adds them itself.
const preamble = `#define GROUP_SIZE %d
typedef struct { ulong dst, a, b, c; } offsets;
#define EXTRA_ARGS , const offsets at_
#define ADVANCE(p) p = (global float *)((global char *)p + at_.p);
#define PROLOGUE ADVANCE(dst) ADVANCE(a) ADVANCE(b) ADVANCE(c)
`

// kernelStart matches the first line of a kernel.
var kernelStart = regexp.MustCompile(`(?m)^(BATCH_)?KERNEL\(\w+\) \{$`)

// A program holds the compiled kernels.
type program struct {
	id        uintptr
	groupSize uint32
	kernels   map[string]uintptr
}

// compile builds the kernels for the larger work-group size if all of them can run with it.
func (b *Backend) compile() (p program, err error) {
	for _, size := range []uint32{simt.LargeGroup, simt.SmallGroup} {
		if uint64(size) > b.device.maxGroup {
			continue
		}
		p = program{groupSize: size, kernels: map[string]uintptr{}}
		if err = b.build(&p); err == nil {
			break
		}
		p.release(b.cl)
	}
	return p, err
}

// buildSource returns a compiled program. The caller must release it if it is not zero, even after an error.
func (b *Backend) buildSource(code string, optimize bool) (program uintptr, _ error) {
	var s status
	cl, device, source := b.cl, b.device.id, dl.CString(code)
	program = create(cl.createProgramWithSource, b.context, 1, uintptr(unsafe.Pointer(&source)), 0,
		uintptr(unsafe.Pointer(&s)))
	if s != success {
		return 0, fmt.Errorf("create the program: %w", s)
	}
	options := "-cl-std=CL1.2 -w"
	if !optimize {
		options += " -cl-opt-disable"
	}
	if b.device.exactDivide {
		options += " -cl-fp32-correctly-rounded-divide-sqrt"
	}
	s = call(cl.buildProgram, program, 1, uintptr(unsafe.Pointer(&device)),
		uintptr(unsafe.Pointer(dl.CString(options))), 0, 0)
	if s != success {
		return program, fmt.Errorf("compile the kernels: %w: %.2000s", s,
			text(query(cl.getProgramBuildInfo, program, device, programBuildLog)))
	}
	return program, nil
}

// build compiles the built-in kernels for the program's size of work-groups, and creates a kernel object for each.
func (b *Backend) build(p *program) (err error) {
	var s status
	cl, kernels := b.cl, simt.Source()
	if b.device.fastKernels {
		kernels = simt.FastSource()
	}
	if !b.LacksArrayKernels() {
		kernels += simt.ArraySource()
	}
	source := fmt.Sprintf(preamble, p.groupSize) + kernelStart.ReplaceAllString(kernels, "$0 PROLOGUE")
	p.id, err = b.buildSource(source, true)
	if err != nil {
		return err
	}
	for _, name := range simt.KernelNames(kernels) {
		k := create(cl.createKernel, p.id, uintptr(unsafe.Pointer(dl.CString(name))), uintptr(unsafe.Pointer(&s)))
		if s != success {
			return fmt.Errorf("create kernel %s: %w", name, s)
		}
		p.kernels[name] = k
	}
	return b.checkGroupSize(p)
}

// LacksArrayKernels reports whether the device has no double precision.
func (b *Backend) LacksArrayKernels() bool { return !b.device.hasDoubles }

// checkGroupSize looks for a kernel that needs so many registers that its work-groups must be smaller than the device
// allows. A limit that also applies to the simplest kernel is ignored, because Mesa 22 reports 32 for them all.
func (b *Backend) checkGroupSize(p *program) error {
	limit := func(k uintptr) uint64 {
		return number(query(b.cl.getKernelWorkGroupInfo, k, b.device.id, kernelWorkGroupSize))
	}
	for name, k := range p.kernels {
		if n := limit(k); n < min(uint64(p.groupSize), limit(p.kernels["fill"])) {
			return fmt.Errorf("%w: kernel %s can have %d threads per work-group, and needs %d",
				ErrUnsupported, name, n, p.groupSize)
		}
	}
	return nil
}

// precompile generates the machine code of all kernels now. PoCL would otherwise specialise each kernel at launch and
// run a linker for it, which a confined worker cannot do.
func (b *Backend) precompile() error {
	if err := os.Setenv("POCL_WORK_GROUP_SPECIALIZATION", "0"); err != nil {
		return err
	}
	query(b.cl.getProgramInfo, b.program.id, programBinarySizes)
	return nil
}

func (p *program) function(name string) (uint64, error) {
	if k := p.kernels[simt.PortableName(name)]; k != 0 {
		return uint64(k), nil
	}
	return 0, fmt.Errorf("kernel %s is not compiled", name)
}

func (p *program) release(cl *driver) {
	for _, k := range p.kernels {
		call(cl.releaseKernel, k)
	}
	if p.id != 0 {
		call(cl.releaseProgram, p.id)
	}
	*p = program{}
}
