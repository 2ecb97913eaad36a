package jobspec

import (
	"cmp"
	"context"
	"fmt"

	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/gokernel"
	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

// exitHook is the export through which package array fails a job whose program has dropped a kernel's failure.
const exitHook = "array_at_exit"

// embedKernels adds the functions that are marked as kernels to a compiled module. A module that cannot run a kernel
// costs only a search of its bytes. The args are the flags and files with which go build has compiled the module.
func (b *goBuild) embedKernels(ctx context.Context, module []byte, args ...string) ([]byte, error) {
	if !kernel.RequestedVersion(module).HasLaunch() {
		return module, nil
	}
	list := b.command(ctx, gokernel.ListArguments(), args...)
	list.Stderr = b.terminal.Err
	listing, err := list.Output()
	if err != nil {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("submit: go list in %s: %w", b.dir, err))
	}
	kernels, err := gokernel.Translate(listing, b.sdk, module)
	if err != nil {
		return nil, term.Usage("", "submit: %v", err)
	}
	if module, err = sandbox.CallAtExit(module, exitHook); err != nil {
		return nil, term.Usage("", "submit: %s: %v", b.dir, err)
	}
	for _, k := range kernels {
		module = custom.Embed(module, k.Code)
	}
	return module, nil
}
