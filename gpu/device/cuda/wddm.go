package cuda

import (
	"os"
	"runtime"
)

// usesWDDM reports whether Windows' display driver model manages the GPU, as it also does for WSL 2. WDDM does not
// refuse an allocation beyond the GPU's memory, but backs it with system memory, which is many times slower.
func usesWDDM(p properties) bool {
	if runtime.GOOS == "windows" {
		return p.tcc == 0
	}
	_, err := os.Stat("/dev/dxg")
	return err == nil
}

// wouldSpill reports whether the driver would put a new allocation into system memory. Other drivers are not asked,
// because those of GPUs that share the host's memory report less than they can give. The context must be current.
func (d *device) wouldSpill(size uint64) bool {
	if !d.oversubscribes {
		return false
	}
	free, known := d.freeMemory()
	return known && size > free
}

// flush hands the enqueued work to the GPU. WDDM would hold it back until the next query or wait, and the GPU could
// then not work while the host prepares the next list. The context must be current.
func (d *device) flush() {
	call(d.streamQuery, d.stream) // The usual answer is "not ready", and the wait for the work reports an error.
}
