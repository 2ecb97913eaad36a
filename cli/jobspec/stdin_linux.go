package jobspec

import (
	"os"

	"golang.org/x/sys/unix"
)

func pipeHasData(f *os.File) bool {
	n, err := unix.IoctlGetUint32(int(f.Fd()), unix.TIOCINQ)
	return err == nil && n > 0
}
