package batching

import (
	"bytes"

	"idlemesh/gpu/model/protocol"
)

// uploads holds the pixels and the parts of the requests that have yet to start. The zero value is ready to use.
type uploads struct{ pixels, starts partBuffer }

// receive keeps the parts in a call, and passes each complete request to the callback with the pixels that preceded it.
// It drops parts beyond the limits, which makes their request invalid.
func (u *uploads) receive(c protocol.Call, start func(s protocol.Start, pixels []byte)) {
	if c.Reset {
		*u = uploads{}
	}
	for _, id := range c.Cancel {
		u.pixels.take(id)
		u.starts.take(id)
	}
	for _, s := range c.Start {
		if part, ok := s.Pixels(); ok {
			u.pixels.add(s.ID, part, protocol.MaxHeldPixelBytes)
			continue
		}
		if part, last, ok := s.Part(); ok {
			u.starts.add(s.ID, part, protocol.MaxHeldStartBytes)
			if !last {
				continue
			}
			if whole, err := protocol.DecodeStart(u.starts.take(s.ID)); err == nil {
				s.Request, s.Written = whole.Request, whole.Written
			}
		}
		start(s, u.pixels.take(s.ID))
	}
}

// A partBuffer collects bytes by the ID of their request.
type partBuffer struct {
	parts map[uint64][][]byte
	size  int
}

func (b *partBuffer) add(id uint64, part []byte, limit int) {
	if b.parts == nil {
		b.parts = map[uint64][][]byte{}
	}
	if b.size+len(part) <= limit {
		b.parts[id] = append(b.parts[id], part)
		b.size += len(part)
	}
}

func (b *partBuffer) take(id uint64) []byte {
	whole := bytes.Join(b.parts[id], nil)
	b.size -= len(whole)
	delete(b.parts, id)
	return whole
}
