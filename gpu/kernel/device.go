package kernel

// A Device allocates buffers and runs commands. Code that takes a Device runs unchanged in a module, with
// guest.Device, and natively in tests, with a device.Session.
type Device interface {
	Alloc(size uint64) (Buffer, error)
	Write(b Buffer, off uint64, p []byte) error
	Read(b Buffer, off uint64, p []byte) error
	Submit(cmds []Command) (Event, error)
}
