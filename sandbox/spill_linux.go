package sandbox

import (
	"os"

	"golang.org/x/sys/unix"
)

// punchHole returns a range of a file to the disk. A file system that cannot do so frees the range with the file.
func punchHole(f *os.File, offset, length int64) {
	_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
}
