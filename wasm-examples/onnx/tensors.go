package main

import (
	"errors"
	"os"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/sandbox/guest"
)

// A tensorLog holds the contents of job.TensorsFile on the device, where snapshots include them and neither the
// module's memory nor the worker's limits them.
type tensorLog struct {
	device    guest.Device
	blocks    []kernel.Buffer
	size      uint64
	committed uint64 // the bytes that belong to finished samples
}

func (l *tensorLog) commit()   { l.committed = l.size }
func (l *tensorLog) rollBack() { l.size = l.committed }

func (l *tensorLog) resize(size uint64) error {
	for uint64(len(l.blocks))*job.TensorBlockBytes < size {
		block, err := l.device.Alloc(job.TensorBlockBytes)
		if err != nil {
			return err
		}
		l.blocks = append(l.blocks, block)
	}
	l.size = size
	return nil
}

// ranges locates the bytes between two offsets.
func (l *tensorLog) ranges(from, to uint64) (all []onnx.Variable) {
	for from < to {
		at := kernel.Operand{Buffer: l.blocks[from/job.TensorBlockBytes], Offset: from % job.TensorBlockBytes}
		size := min(to-from, job.TensorBlockBytes-at.Offset)
		all = append(all, onnx.Variable{Elements: at, Size: size})
		from += size
	}
	return all
}

// extend adds bytes that the caller must fill.
func (l *tensorLog) extend(size uint64) ([]onnx.Variable, error) {
	from := l.size
	err := l.resize(from + size)
	return l.ranges(from, l.size), err
}

// append writes some pieces to the end of the log on the device.
func (l *tensorLog) append(pieces [][]byte) error {
	for _, data := range pieces {
		ranges, err := l.extend(uint64(len(data)))
		if err != nil {
			return err
		}
		for _, r := range ranges {
			if err := l.device.Write(r.Elements.Buffer, r.Elements.Offset, data[:r.Size]); err != nil {
				return err
			}
			data = data[r.Size:]
		}
	}
	return nil
}

// save writes the committed bytes, if there are any.
func (l *tensorLog) save() (err error) {
	if l.committed == 0 {
		return nil
	}
	f, err := os.Create("/out/" + job.TensorsFile)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := f.WriteString(job.TensorsMagic); err != nil {
		return err
	}
	for _, r := range l.ranges(0, l.committed) {
		if err := l.saveRange(f, r); err != nil {
			return err
		}
	}
	return nil
}

func (l *tensorLog) saveRange(f *os.File, r onnx.Variable) error {
	if guest.HasDeviceRequests() {
		return l.device.AppendToOutput(f.Name(), r.Elements.Buffer, r.Elements.Offset, r.Size)
	}
	data := make([]byte, r.Size)
	if err := l.device.Read(r.Elements.Buffer, r.Elements.Offset, data); err != nil {
		return err
	}
	_, err := f.Write(data)
	return err
}
