package replica

import "idlemesh/gpu/model/protocol"

// addPixels fills a call that has the given size so far with the pixels of the streams that have images, in order, each
// followed by its request. A stream waits while the module holds too many pixels of others.
func (r *replica) addPixels(c *protocol.Call, size int) {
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
		if st.sent || len(st.pixels) == 0 {
			continue
		}
		if st.uploaded == 0 {
			if held += len(st.pixels); held > protocol.MaxHeldPixelBytes {
				return
			}
		}
		rest := st.pixels[st.uploaded:]
		if n := min(len(rest), protocol.MaxBytes-size-protocol.PixelPart(0, nil).Size()); n > 0 {
			part := protocol.PixelPart(st.ID, rest[:n])
			c.Start, size, st.uploaded, r.uploading = append(c.Start, part), size+part.Size(), st.uploaded+n, true
		}
		if size += st.Size(); st.uploaded < len(st.pixels) || size > protocol.MaxBytes {
			return
		}
		c.Start, st.sent, st.decoding, st.uploaded = append(c.Start, st.Start), true, false, 0
	}
}
