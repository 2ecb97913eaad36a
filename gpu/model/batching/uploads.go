package batching

import (
	"bytes"

	"idlemesh/gpu/model/protocol"
)

// uploads holds the pixels whose requests have yet to start. The zero value is ready to use.
type uploads struct {
	parts map[uint64][][]byte
	size  int
}

// receive keeps the pixels of a call, and passes each of its requests to the callback with those that preceded it. It
// drops pixels beyond the limit, which makes their request invalid.
func (u *uploads) receive(c protocol.Call, start func(s protocol.Start, pixels []byte)) {
	if c.Reset || u.parts == nil {
		*u = uploads{parts: map[uint64][][]byte{}}
	}
	for _, id := range c.Cancel {
		u.take(id)
	}
	for _, s := range c.Start {
		if part, ok := s.Pixels(); !ok {
			start(s, u.take(s.ID))
		} else if u.size+len(part) <= protocol.MaxHeldPixelBytes {
			u.parts[s.ID], u.size = append(u.parts[s.ID], part), u.size+len(part)
		}
	}
}

func (u *uploads) take(id uint64) []byte {
	pixels := bytes.Join(u.parts[id], nil)
	u.size -= len(pixels)
	delete(u.parts, id)
	return pixels
}
