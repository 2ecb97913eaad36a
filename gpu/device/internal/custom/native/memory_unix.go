//go:build unix

package native

import "golang.org/x/sys/unix"

// mapExecutable returns a copy of code that can be executed, and no longer be written.
func mapExecutable(code []byte) ([]byte, error) {
	memory, err := unix.Mmap(-1, 0, len(code), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, err
	}
	copy(memory, code)
	if err := unix.Mprotect(memory, unix.PROT_READ|unix.PROT_EXEC); err != nil {
		unmapExecutable(memory)
		return nil, err
	}
	return memory, nil
}

func unmapExecutable(memory []byte) {
	_ = unix.Munmap(memory) // This cannot fail for a whole mapping.
}
