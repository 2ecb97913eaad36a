package worker

import "idlemesh/sandbox/frame"

// readAheadChunks is the most chunks that are held for a guest that has not asked for them yet.
const readAheadChunks = 12

// A readAhead fetches the following chunks of a blob that is read in sequence, so that the agent verifies and decrypts
// them while the guest computes. It follows one sequence at a time, and has at most one request outstanding.
type readAhead struct {
	previous position // the end of the last read that was not served from chunks, if that was a whole chunk

	next   position   // where the first of chunks begins
	chunks chan chunk // nil if no sequence is followed; closed after the last chunk
	quit   chan struct{}
}

type position struct {
	blob   string
	offset int64
}

// read returns at least the n bytes of a blob at an offset, unless the blob ends earlier. The last argument fetches
// from that blob.
func (a *readAhead) read(blob string, offset int64, n int, fetch func(offset int64, n int) chunk) chunk {
	at, end := position{blob, offset}, position{blob, offset + frame.Chunk}
	if a.chunks != nil && at == a.next {
		if c, ok := <-a.chunks; ok {
			a.next = end
			return c
		}
	}
	c, sequential := fetch(offset, n), at == a.previous
	a.previous = position{}
	if len(c.data) == frame.Chunk {
		a.previous = end
		if sequential {
			a.start(end, fetch)
		}
	}
	return c
}

func (a *readAhead) start(at position, fetch func(offset int64, n int) chunk) {
	a.stop()
	chunks, quit := make(chan chunk, readAheadChunks), make(chan struct{})
	a.next, a.chunks, a.quit = at, chunks, quit
	go func() {
		defer close(chunks)
		for offset := at.offset; ; offset += frame.Chunk {
			select {
			case <-quit:
				return
			default:
			}
			c := fetch(offset, frame.Chunk)
			chunks <- c
			if len(c.data) < frame.Chunk {
				return
			}
		}
	}()
}

// stop discards the chunks, and returns once no request is outstanding.
func (a *readAhead) stop() {
	if a.chunks == nil {
		return
	}
	close(a.quit)
	for range a.chunks {
	}
	a.chunks = nil
}
