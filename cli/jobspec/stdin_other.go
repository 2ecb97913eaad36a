//go:build !linux

package jobspec

import "os"

// pipeHasData relies on macOS, which reports the buffered bytes as a pipe's size. On Windows it is always false.
func pipeHasData(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Size() > 0
}
