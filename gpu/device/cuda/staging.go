package cuda

import "unsafe"

const (
	// maxCopy is the size in bytes of the copies into which a large transfer is divided.
	maxCopy = 4 << 20
	// stageSize is the size of each half of the pinned staging buffer. It has room for an optimizer's batch table besides
	// a whole copy, because the next step's inputs would otherwise skip that half and wait once more.
	stageSize = maxCopy + 256<<10
)

// A staging buffer is pinned host memory through which all transfers pass. They fill one half while those of the other
// are in flight, so the host waits only when it comes back to a half that is still in use.
type staging struct {
	memory    *[2][stageSize]byte
	done      [2]uintptr // events that follow the last transfer of each half
	downloads [2][]download
	half      int
	used      int // bytes of the current half
}

// A download is a transfer to the staging buffer that has yet to be copied to its destination.
type download struct{ to, from []byte }

// reserve returns staging memory for n bytes, or for maxCopy if that is less. The context must be current.
func (d *device) reserve(n int, r *result) []byte {
	s := &d.stage
	if n = min(n, maxCopy); s.used+n > stageSize {
		r.then(d.eventRecord, s.done[s.half], d.stream)
		s.half, s.used = s.half^1, 0
		r.then(d.eventSynchronize, s.done[s.half])
		s.deliver(s.half)
	}
	const alignment = 64
	p := s.memory[s.half][s.used:][:n]
	s.used += (n + alignment - 1) &^ (alignment - 1)
	return p
}

// deliver completes the downloads of a half whose transfers have finished.
func (s *staging) deliver(half int) {
	for _, x := range s.downloads[half] {
		copy(x.to, x.from)
	}
	clear(s.downloads[half])
	s.downloads[half] = s.downloads[half][:0]
}

// copyIn enqueues a copy from host memory to the device. It no longer uses that memory when it returns. The caller
// holds Backend.mu, as for all transfers.
func (d *device) copyIn(to uint64, from []byte) result {
	r := d.enter()
	defer d.leave()
	for len(from) > 0 && r == success {
		p := d.reserve(len(from), &r)
		copy(p, from)
		r.then(d.memcpyHtoDAsync, uintptr(to), uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)), d.stream)
		to, from = to+uint64(len(p)), from[len(p):]
	}
	return r
}

// copyOut enqueues a copy from the device to host memory, which sync completes.
func (d *device) copyOut(to []byte, from uint64) result {
	s, r := &d.stage, d.enter()
	defer d.leave()
	for len(to) > 0 && r == success {
		p := d.reserve(len(to), &r)
		r.then(d.memcpyDtoHAsync, uintptr(unsafe.Pointer(&p[0])), uintptr(from), uintptr(len(p)), d.stream)
		s.downloads[s.half] = append(s.downloads[s.half], download{to[:len(p)], p})
		to, from = to[len(p):], from+uint64(len(p))
	}
	return r
}

// sync waits for all work on the stream, and completes the downloads.
func (d *device) sync() result {
	s, r := &d.stage, d.enter()
	defer d.leave()
	if r == success {
		r = d.wait(s.done[s.half])
	}
	s.deliver(s.half ^ 1)
	s.deliver(s.half)
	s.used = 0
	return r
}
