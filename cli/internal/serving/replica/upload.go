package replica

import "idlemesh/gpu/model/protocol"

// needsUpload reports whether a stream's request has images, or is too large for one protocol.Start, so that it must be
// sent to the replica in parts.
func (st *stream) needsUpload() bool {
	return st.transfer == nil && (len(st.pixels) > 0 || st.Size() > protocol.MaxBytes)
}

// addUploads adds parts of the streams that need an upload to a call, in order, as far as they fit beside the size
// bytes that the call already has. A stream waits while the module holds too many pixels of other streams.
func (r *replica) addUploads(c *protocol.Call, size int) {
	held := 0
	r.uploading, r.encodesImages = false, false
	for _, st := range r.streams {
		if c.Reset {
			st.uploaded = 0
		}
		if st.sent || st.uploaded > 0 {
			held += len(st.pixels)
		}
		r.encodesImages = r.encodesImages || len(st.pixels) > 0 && !(st.sent && st.decoding)
	}
	for _, st := range r.streams {
		if st.sent || !st.needsUpload() {
			continue
		}
		if st.uploaded == 0 {
			if held += len(st.pixels); held > protocol.MaxHeldPixelBytes {
				return
			}
		}
		for !st.sent {
			part, last, ok := st.nextUpload(protocol.MaxBytes - size)
			if !ok {
				return
			}
			c.Start = append(c.Start, part)
			size += part.Size()
			r.uploading = true
			if last {
				r.markSent(st)
			}
		}
	}
}

// nextUpload returns a stream's next Start, unless nothing fits in size bytes. The pixels come first. The request
// follows, in parts only if it fits in no call, because older modules take no parts.
func (st *stream) nextUpload(size int) (part protocol.Start, last, ok bool) {
	payload := size - protocol.PixelPart(0, nil).Size()
	switch {
	case payload <= 0:
		return part, false, false
	case st.uploaded < len(st.pixels):
		rest := st.pixels[st.uploaded:]
		n := min(len(rest), payload)
		st.uploaded += n
		return protocol.PixelPart(st.ID, rest[:n]), false, true
	case st.Size() <= protocol.MaxBytes:
		return st.Start, true, st.Size() <= size
	}
	if st.uploaded == len(st.pixels) {
		st.unsent = protocol.EncodeStart(st.Start)
	}
	n := min(len(st.unsent), payload)
	last = n == len(st.unsent)
	part = protocol.StartPart(st.ID, st.unsent[:n], last)
	st.unsent = st.unsent[n:]
	st.uploaded += n
	return part, last, true
}

// markSent notes that the next call completes a stream's request.
func (r *replica) markSent(st *stream) {
	st.sent, st.decoding = true, false
	st.uploaded, st.unsent = 0, nil
	st.seenHere = 0
	r.promptBytes += len(st.Request)
}
