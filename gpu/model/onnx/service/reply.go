package service

import (
	"fmt"
	"io"

	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

// maxReasonBytes limits the texts of a failure, which can quote names from the graph.
const maxReasonBytes = 4 << 10

// A Reply takes the answer to a message. A *guest.Call is one.
type Reply interface {
	io.Writer
	// WriteFromDevice appends size bytes of a buffer.
	WriteFromDevice(b kernel.Buffer, offset uint64, size int64) error
}

// A replyWriter collects small records, so that most replies take one call of the host.
type replyWriter struct {
	to          Reply
	pending     []byte
	room        int // bytes
	isFull      bool
	isJournaled bool
}

func (r *replyWriter) flush() error {
	_, err := r.to.Write(r.pending)
	r.pending = r.pending[:0]
	return err
}

// read adds a record with the elements of a tensor from the first on, or with as many as the reply has room for.
func (s *Service) read(t onnx.Held, first int, r *replyWriter) error {
	if first > t.Len() {
		return fmt.Errorf("tensor %d has no element %d", t.ID, first)
	}
	width := t.ElementBytes()
	count := min(t.Len()-first, max(r.room, 0)/width)
	r.isFull = first+count < t.Len()
	record := appendWords(nil, t.ID, uint64(t.Type), uint64(len(t.Shape)), uint64(first), uint64(count))
	record = appendShape(record, t.Shape)
	size := count * width
	r.room -= len(record) + size
	elements, isOnDevice := t.OnDevice()
	elements.Offset += uint64(first * width)
	isKept := s.journal.admit(len(record) + padded(size))
	r.isJournaled = isKept
	switch {
	case !isOnDevice:
		record = appendPadded(record, t.Bytes(first, count))
	case isKept:
		start := len(record)
		record = append(record, make([]byte, padded(size))...)
		if err := s.workspace.Device().Read(elements.Buffer, elements.Offset, record[start:start+size]); err != nil {
			return err
		}
	default:
		return r.writeFromDevice(record, elements, size)
	}
	if isKept {
		s.journal.records = append(s.journal.records, record...)
	}
	r.pending = append(r.pending, record...)
	return nil
}

func (r *replyWriter) writeFromDevice(header []byte, elements kernel.Operand, size int) error {
	r.pending = append(r.pending, header...)
	if err := r.flush(); err != nil {
		return err
	}
	r.pending = append(r.pending, make([]byte, padded(size)-size)...)
	return r.to.WriteFromDevice(elements.Buffer, elements.Offset, int64(size))
}

// appendTrailer ends a reply, which has had the given outcome unless the service has failed.
func (s *Service) appendTrailer(reply []byte, isFull, isJournaled bool) []byte {
	status := uint64(contract.ReplyComplete)
	graph := int64(noGraph)
	var node, reason string
	if f := s.failure; f != nil {
		status, graph = contract.ReplyFailed, f.Graph
		node, reason = truncated(f.Node), truncated(f.Err.Error())
	} else if isFull {
		status = contract.ReplyFull
	}
	reply = append(append(reply, node...), reason...)
	reply = appendWords(reply, status, wordOf(isJournaled), uint64(graph), s.journal.entries+1, s.journal.changes)
	return appendWords(reply, uint64(len(node)), uint64(len(reason)))
}

func truncated(text string) string { return text[:min(len(text), maxReasonBytes)] }

func wordOf(flag bool) uint64 {
	if flag {
		return 1
	}
	return 0
}
