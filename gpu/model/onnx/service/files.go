package service

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

// maxDirectBytes is the most of a file that the device loads at a time, besides the tensor to which it is copied.
const maxDirectBytes = 256 << 20

// A fileMessage is a message in a range of a file.
type fileMessage struct {
	*io.SectionReader
	path   string
	start  int64
	device onnx.Device
}

// MessageIn returns the message that is a whole file.
func (s *Service) MessageIn(f onnx.File) Message {
	return fileMessage{f.SectionReader, f.Path, 0, s.workspace.Device()}
}

// CopyToDevice copies size bytes of the message, starting at from, to an offset in the buffer b. A large range goes
// straight from the file to the device if the device supports that.
func (m fileMessage) CopyToDevice(b kernel.Buffer, offset uint64, from, size int64) error {
	copyPart, partBytes := m.stage, int64(stagingBytes)
	if _, ok := m.device.(machine.InputDevice); ok && size >= stagingBytes {
		copyPart, partBytes = m.loadDirectly, maxDirectBytes
	}
	for done := int64(0); done < size; done += partBytes {
		to := kernel.Operand{Buffer: b, Offset: offset + uint64(done)}
		if err := copyPart(to, from+done, min(partBytes, size-done)); err != nil {
			return err
		}
	}
	return nil
}

func (m fileMessage) stage(to kernel.Operand, from, size int64) error {
	part := make([]byte, size)
	if err := proto.ReadAt(m, part, from); err != nil {
		return err
	}
	return m.device.Write(to.Buffer, to.Offset, part)
}

func (m fileMessage) loadDirectly(to kernel.Operand, from, size int64) error {
	loaded, err := m.device.(machine.InputDevice).FromInput(m.path, uint64(m.start+from), uint64(size))
	if err != nil {
		return err
	}
	defer m.device.Free(loaded)
	c := kernel.Command{Op: kernel.Copy, Dst: to, A: kernel.Operand{Buffer: loaded}, M: 1, N: uint32(size / 4)}
	_, err = m.device.Submit([]kernel.Command{c})
	return err
}

// A bufferedReply collects a reply in the module's memory.
type bufferedReply struct {
	bytes.Buffer
	device onnx.Device
}

func (r *bufferedReply) WriteFromDevice(b kernel.Buffer, offset uint64, size int64) error {
	r.Grow(int(size))
	return Range{b, offset, uint64(size)}.Download(r, r.device)
}

// ServeFrom executes the message at a position of a RequestsFile, and writes its reply to a RepliesFile. In both files,
// each message follows its size. It returns the position of the next message, which is the file's size after the last.
func (s *Service) ServeFrom(requests onnx.File, position int64, replies io.Writer) (next int64, _ error) {
	var prefix [wordBytes]byte
	if err := proto.ReadAt(requests, prefix[:], position); err != nil {
		return 0, fmt.Errorf("%s: %w", RequestsFile, err)
	}
	start := position + wordBytes
	size := binary.LittleEndian.Uint64(prefix[:])
	if size > uint64(requests.Size()-start) {
		return 0, errors.New(RequestsFile + " is truncated")
	}
	device := s.workspace.Device()
	reply := &bufferedReply{device: device}
	section := io.NewSectionReader(requests, start, int64(size))
	if err := s.Serve(fileMessage{section, requests.Path, start, device}, reply); err != nil {
		return 0, err
	}
	if _, err := replies.Write(appendWords(nil, uint64(reply.Len()))); err != nil {
		return 0, err
	}
	_, err := reply.WriteTo(replies)
	return start + int64(size), err
}
