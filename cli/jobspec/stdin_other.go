//go:build !linux

package jobspec

import "os"

// pipeHasData reports whether a pipe has unread bytes. It works on macOS, which gives their number as the pipe's size.
// On Windows it is always false.
func pipeHasData(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Size() > 0
}
