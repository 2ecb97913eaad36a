//go:build !linux || !cgo

package gpu

import (
	"fmt"

	"idlemesh/gpu/cuda"
)

// openCUDA always fails in this build, because the CUDA backend needs Linux and cgo.
func openCUDA(int) (Backend, error) {
	return nil, fmt.Errorf("%w: CUDA requires a Linux build with cgo", cuda.ErrNoGPU)
}
