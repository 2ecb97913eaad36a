package device

import (
	"fmt"

	"idlemesh/gpu/device/cuda"
)

var (
	_ Backend      = (*cuda.Backend)(nil)
	_ asyncBackend = (*cuda.Backend)(nil)
	_ tunable      = (*cuda.Backend)(nil)
)

// uuidPrefix starts the UUID of an NVIDIA GPU.
const uuidPrefix = "GPU-"

// openCUDA opens the NVIDIA GPU with the given index.
func openCUDA(number int) (Backend, error) {
	b, err := cuda.Open(number)
	if err != nil {
		return nil, err
	}
	return b, nil
}

// openCUDAByUUID opens the NVIDIA GPU with the given UUID.
func openCUDAByUUID(uuid string) (Backend, error) {
	why := fmt.Errorf("%w has this UUID", cuda.ErrNoGPU)
	for n := range max(cuda.Count(), 1) {
		b, err := cuda.Open(n)
		if err != nil {
			why = fmt.Errorf("%w; cuda:%d: %v", why, n, err)
		} else if b.UUID() == uuid {
			return b, nil
		}
	}
	return nil, why
}
