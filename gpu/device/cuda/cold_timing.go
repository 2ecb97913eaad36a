package cuda

import (
	"time"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// decodeRows is the most rows of a matmul that count as decoding, which is limited by the memory's bandwidth.
const decodeRows = 16

func isDecodeMatmul(cmds []kernel.Command) bool {
	return len(cmds) == 1 && cmds[0].Op == kernel.GemmGGUF && cmds[0].M <= decodeRows
}

// cacheSize returns the bytes of the L2 cache, or zero if the driver does not say.
func (d *device) cacheSize() uint64 {
	const attributeL2CacheSize = 38
	var size int32
	call(d.deviceGetAttribute, uintptr(unsafe.Pointer(&size)), attributeL2CacheSize, uintptr(d.handle))
	return uint64(max(size, 0))
}

// timeCold is TimeLaunches with a flush of the L2 cache before each launch, as in Triton's do_bench. The weights of a
// trial fit in the cache of a large GPU, whereas those of a model come from memory for every token.
func (d trialDevice) timeCold(cmds []kernel.Command, times int, cacheSize uint64) (total time.Duration, err error) {
	filler, err := d.Alloc(2 * cacheSize)
	if err != nil {
		return 0, err
	}
	defer d.Free(filler)
	for range times {
		if err := d.overwrite(filler); err != nil {
			return 0, err
		}
		wait, err := d.enqueue(cmds, 1)
		if err != nil {
			return 0, err
		}
		took, err := wait()
		if err != nil {
			return 0, err
		}
		total += took
	}
	return total, nil
}

func (b *Backend) overwrite(h kernel.Buffer) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.check("zero", b.gpu.zero(b.bufs[h]))
}
