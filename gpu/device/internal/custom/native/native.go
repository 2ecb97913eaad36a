// Package native runs own kernels on the CPU. It compiles them to machine code on x86-64 with AVX2 and on arm64, and
// interprets them elsewhere.
//
// A kernel is compiled when it first runs, for the sizes of that launch (see package specialize). It gets scalar code,
// and vector code that runs a gang of items at once (see package spmd). Both have the same results, and a runner uses
// the one that it has measured to be faster.
//
// A Kernel is safe for concurrent use, and each thread takes a Runner of its own.
//
// # Terms
//
// An own kernel is a function that a Wasm module brings. An item is one run of it, like a GPU thread, and writes its
// results to its row. Package ir defines these, and also windows (the address ranges that an item may use), faults and
// fuel.
//
// A frame is the memory in which the machine code keeps its arguments, its stack and its spilled registers.
package native

import (
	"cmp"
	"math"
	"runtime"
	"slices"
	"sync"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/specialize"
	"idlemesh/gpu/device/internal/custom/spmd"
)

// A Runner runs batches of one kernel's items. It is not safe for concurrent use.
type Runner interface{ Run(ir.Batch) }

// Lanes is the number of items in a gang. A batch is fastest if it has a multiple of them.
const Lanes = vectorSize / 4

// These limits bound the time and the memory for a kernel whose uniforms keep changing.
const (
	// A kernel's first variants know all uniforms that are worth knowing.
	exactVariants = 8
	// The next ones know only those that have never changed, and the last one knows none.
	maxVariants = 12
	// maxVariantsCode bounds the machine code of a kernel's variants, apart from the last two.
	maxVariantsCode = 1 << 20
)

// smallItem is the last item of most launches. Knowing that bound proves that sums of items' numbers do not wrap.
const smallItem = 1<<30 - 1

// A Kernel is a program that is ready to run.
type Kernel struct {
	Program *ir.Program

	mu       sync.Mutex
	variants []*variant
	codeSize int
}

// A variant is a kernel's machine code for some launches.
type variant struct {
	launch         specialize.Launch
	scalar, vector function
	addsToSums     bool
}

// A function is machine code. It is zero if there is none.
type function struct {
	code  []byte
	frame []byte // its initial contents
	stack int    // the offset of the Stack window in the frame
}

// Compile prepares a program for this CPU. It falls back to the interpreter if the system refuses executable memory.
func Compile(p *ir.Program) *Kernel { return &Kernel{Program: p} }

// NewRunner returns a runner of k.
func (k *Kernel) NewRunner() Runner {
	if !canExecute() {
		return ir.NewInterpreter(k.Program)
	}
	return &compiledRunner{kernel: k}
}

// lastItemOf returns the last item of a batch, or that of its command.
func lastItemOf(b *ir.Batch) uint32 {
	return max(b.LastItem, uint32(min(uint64(b.First)+uint64(max(b.Items, 1))-1, math.MaxUint32)))
}

// serves reports whether v may run a batch.
func (v *variant) serves(b *ir.Batch) bool {
	return lastItemOf(b) <= v.launch.LastItem && v.hasUniformsOf(b)
}

func (v *variant) hasUniformsOf(b *ir.Batch) bool {
	differs := func(index uint32) bool { return b.Uniforms[index] != v.launch.Uniforms[index] }
	return !slices.ContainsFunc(v.launch.Known, differs)
}

// variantFor returns a variant that may run a batch, and compiles one if there is none.
func (k *Kernel) variantFor(b *ir.Batch) *variant {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, v := range k.variants {
		if v.serves(b) {
			return v
		}
	}
	v := k.compile(k.launchFor(b))
	k.variants = append(k.variants, v)
	return v
}

// launchFor returns what a new variant may assume.
func (k *Kernel) launchFor(b *ir.Batch) specialize.Launch {
	if len(k.variants) == maxVariants-1 || k.codeSize > maxVariantsCode {
		return specialize.Launch{LastItem: math.MaxUint32}
	}
	known := specialize.Decisive(k.Program)
	if len(k.variants) >= exactVariants {
		known = slices.DeleteFunc(known, func(index uint32) bool {
			return slices.ContainsFunc(k.variants, func(v *variant) bool {
				return v.launch.Uniforms[index] != b.Uniforms[index]
			})
		})
	}
	known = append(known, ir.RowSize) // Vector code needs it.
	return specialize.Launch{Known: known, Uniforms: slices.Clone(b.Uniforms), LastItem: k.itemBound(b)}
}

// itemBound returns the last item that a new variant serves. That is exact unless it has grown before, because it then
// decides most checks of an element's bounds.
func (k *Kernel) itemBound(b *ir.Batch) uint32 {
	hasGrown := slices.ContainsFunc(k.variants, func(v *variant) bool { return v.hasUniformsOf(b) })
	switch last := lastItemOf(b); {
	case last > smallItem:
		return math.MaxUint32
	case hasGrown || len(k.variants) >= exactVariants:
		return smallItem
	default:
		return last
	}
}

func (k *Kernel) compile(launch specialize.Launch) *variant {
	v := &variant{launch: launch}
	p := specialize.Program(k.Program, launch)
	if p == nil {
		return &variant{launch: specialize.Launch{LastItem: math.MaxUint32}, scalar: k.load(generate(k.Program))}
	}
	v.scalar = k.load(generate(p))
	if launch.Known == nil {
		return v
	}
	p = cmp.Or(specialize.Tentative(p, launch), p)
	if vectors := spmd.Vectorize(p, Lanes, uint32(launch.Uniforms[ir.RowSize])); vectors != nil {
		v.vector, v.addsToSums = k.load(generateVectors(vectors)), vectors.AddsToSums
	}
	return v
}

// load makes a function executable for as long as k exists.
func (k *Kernel) load(f function) function {
	executable, err := mapExecutable(f.code)
	if err != nil {
		return function{}
	}
	runtime.AddCleanup(k, unmapExecutable, executable)
	k.codeSize += len(f.code) + len(f.frame)
	f.code = executable
	return f
}
