//go:build !linux

package jobspec

import "os"

// pipeState takes every pipe to be open. Only macOS gives the number of unread bytes, as the pipe's size.
func pipeState(f *os.File) (hasData, isClosed bool) {
	info, err := f.Stat()
	return err == nil && info.Size() > 0, false
}
