package cuda

import (
	"errors"
	"fmt"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/custom/emit"
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

// An ownKernel is a module's kernel. It loads itself again after the backend has dropped an idle context.
type ownKernel struct {
	backend *Backend
	program *ir.Program

	context   uint64 // the value of Backend.contexts when the fields below were set; zero before that
	module    loadedModule
	constants buffer
	frame     uint64 // the bytes of local memory for each thread
}

// OwnKernels returns the runner of the backend's own kernels.
func (b *Backend) OwnKernels() *offload.Runner { return &b.own }

func (b *Backend) compileOwn(p *ir.Program, _ bool) (offload.Compiled, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	k := &ownKernel{backend: b, program: p}
	if err := k.ensureLoadedLocked(); err != nil {
		return nil, err
	}
	return k, nil
}

func (k *ownKernel) ensureLoadedLocked() error {
	switch {
	case !k.backend.hasContext:
		return k.backend.check("launch", invalidContext)
	case k.isLoadedLocked():
		return nil
	}
	return k.loadLocked()
}

func (k *ownKernel) isLoadedLocked() bool {
	return k.backend.hasContext && k.context == k.backend.contexts
}

// loadLocked has the driver compile the kernel in the current CUDA context, and uploads its constants.
//
// NVIDIA's optimizer miscompiles ordinary integer expressions, such as those of trial.Miscompiled, and a spot check
// misses an error in a few items. The built-in kernels have a conformance suite, but nothing can test a tenant's in
// advance, so they are not optimized.
func (k *ownKernel) loadLocked() (err error) {
	b := k.backend
	k.module, err = b.loadLocked(emit.EntryPoint, emit.PTX(k.program), unoptimized)
	if errors.Is(err, ErrMemory) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w: %w", offload.ErrCompiler, err)
	}
	k.context, k.constants = b.contexts, buffer{}
	k.frame = max(uint64(k.program.StackSize), b.gpu.localSize(k.module.function))
	if size := uint64(len(k.program.Constants)); size > 0 {
		if k.constants, err = b.allocLocked((size + page - 1) / page * page); err == nil {
			err = b.check("write", b.gpu.copyIn(k.constants.addr, k.program.Constants))
		} else {
			k.constants = buffer{}
		}
	}
	if err != nil {
		k.releaseLocked()
	}
	return err
}

// Fits implements offload.Compiled.
func (k *ownKernel) Fits() bool {
	local := &k.backend.local
	return local.neededFor(k.frame) <= local.spare.Load()
}

// Launch implements offload.Compiled.
func (k *ownKernel) Launch(c *operand.Call, _ []kernel.Command) (time.Duration, error) {
	wait, err := k.enqueue(c)
	if err != nil {
		return 0, err
	}
	return wait()
}

// enqueue launches the kernel for a command, and returns a function that waits for it.
func (k *ownKernel) enqueue(c *operand.Call) (offload.Wait, error) {
	b := k.backend
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := k.ensureLoadedLocked(); err != nil {
		return nil, err
	}
	b.reserveLocalLocked(k.frame)
	var addresses []uint64
	for _, r := range emit.Ranges(c) {
		addresses = append(addresses, b.bufs[r.Buffer].addr+r.Offset)
	}
	addresses[emit.ConstantsRange] = k.constants.addr
	arguments := []unsafe.Pointer{unsafe.Pointer(&emit.Parameters(c, addresses)[0])}
	groups := (uint64(c.Items) + emit.GroupSize - 1) / emit.GroupSize
	return b.timedLocked(func() result { return b.gpu.enqueue(k.module.function, groups, emit.GroupSize, arguments) })
}

// Release implements offload.Compiled.
func (k *ownKernel) Release() {
	k.backend.mu.Lock()
	defer k.backend.mu.Unlock()
	k.releaseLocked()
}

func (k *ownKernel) releaseLocked() {
	if k.isLoadedLocked() {
		k.backend.releaseLocked(&k.constants)
		k.backend.gpu.unload(k.module)
	}
	k.context = 0
}
