package native

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

// mapExecutable returns a copy of code that can be executed, and no longer be written.
func mapExecutable(code []byte) ([]byte, error) {
	size := uintptr(len(code))
	address, err := windows.VirtualAlloc(0, size, windows.MEM_COMMIT|windows.MEM_RESERVE, windows.PAGE_READWRITE)
	if err != nil {
		return nil, err
	}
	memory := unsafe.Slice(*(**byte)(unsafe.Pointer(&address)), size)
	copy(memory, code)
	if err := windows.VirtualProtect(address, size, windows.PAGE_EXECUTE_READ, new(uint32)); err != nil {
		unmapExecutable(memory)
		return nil, err
	}
	return memory, nil
}

func unmapExecutable(memory []byte) {
	_ = windows.VirtualFree(uintptr(addressOf(memory)), 0, windows.MEM_RELEASE) // This cannot fail for a whole region.
}
