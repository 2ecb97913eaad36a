package guest

import (
	"encoding/binary"
	"os"

	"idlemesh/gpu/kernel"
)

// RequestsVariable names the environment variable that is set if the task may make device requests. A job gets them
// only if its module contains this name.
const RequestsVariable = kernel.RequestsVariable

// These are the numbers of the device requests. A module makes one by writing its arguments to buffer 0, with the
// number as the offset.
const (
	MarkScratchRequest    = 1
	AppendToOutputRequest = 2
)

// HasDeviceRequests reports whether Device.MarkScratch and Device.AppendToOutput work in this task. The answer is the
// same on every node that runs or checks the task. A module that calls it gets them if the job has no transcript.
//
// It is not a method of Device, because the linker may keep unused methods.
func HasDeviceRequests() bool { return os.Getenv(RequestsVariable) != "" }

// MarkScratch declares that no step needs what an earlier step has left in the buffer. Snapshots leave the buffer out,
// and the node may zero it between any two steps.
func (d Device) MarkScratch(b kernel.Buffer) error {
	return d.Write(0, MarkScratchRequest, binary.LittleEndian.AppendUint32(nil, uint32(b)))
}

// AppendToOutput has the node append a range of the buffer to an existing file, whose path starts with /out/. The node
// does so when the module has exited, with the bytes that the buffer has then. They pass through neither the module's
// memory nor the memory for files. The buffer can no longer be freed.
func (d Device) AppendToOutput(path string, b kernel.Buffer, off, size uint64) error {
	le := binary.LittleEndian
	args := le.AppendUint64(le.AppendUint64(le.AppendUint32(nil, uint32(b)), off), size)
	return d.Write(0, AppendToOutputRequest, append(args, path...))
}
