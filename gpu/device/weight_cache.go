package device

import (
	"fmt"

	"idlemesh/gpu/kernel"
)

// A weights value is an entry in the device's cache of model weights. It holds part of a job's input file, read-only,
// in device memory. Sessions that load the same name share the entry, which stays cached after the last one releases
// it. Fields are guarded by Device.mu unless noted otherwise.
type weights struct {
	name     string // immutable
	b        kernel.Buffer
	size     uint64 // immutable
	refs     int
	lastUsed uint64        // Device.clock at the last release, for LRU eviction
	ready    chan struct{} // closed when the upload has ended and b and err are set
	err      error
}

// uploadChunk is the size of the host staging buffer used to copy an input to the device.
const uploadChunk = 1 << 20

// Load returns a read-only buffer of the given size. The fill callback supplies the contents, chunk by chunk in
// ascending order. If a buffer with this name is already cached on the device, Load reuses it without calling the
// callback, so equal names must mean equal contents. A cached buffer still counts fully against the session's quota,
// so a run's limits do not depend on earlier runs. Close interrupts a Load. The Replay device never calls fill.
func (s *Session) Load(name string, size uint64, fill func(off uint64, p []byte) error) (kernel.Buffer, error) {
	s.mu.Lock()
	err := s.checkAllocLocked(size)
	if err == nil {
		s.used += charged(size)
	}
	s.mu.Unlock()
	var w *weights
	if err == nil {
		if w, err = s.d.acquireWeights(s.stop, name, size, fill); err != nil {
			s.mu.Lock()
			s.used -= charged(size)
			s.mu.Unlock()
		}
	}
	if err != nil {
		return 0, fmt.Errorf("load: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed() {
		s.used -= charged(size)
		s.d.release(w)
		return 0, fmt.Errorf("load: %w", ErrClosed)
	}
	return s.addLocked(buffer{b: w.b, size: size, w: w}), nil
}

// acquireWeights returns the cache entry for the named model weights and increments its reference count. On a cache
// miss, the first caller uploads the weights to the device, and concurrent callers wait for that upload.
func (d *Device) acquireWeights(
	stop <-chan struct{}, name string, size uint64, fill func(uint64, []byte) error,
) (*weights, error) {
	for {
		d.mu.Lock()
		w := d.weights[name]
		if w == nil {
			w = &weights{name: name, size: size, refs: 1, ready: make(chan struct{})}
			d.weights[name] = w
			d.mu.Unlock()
			return w, d.uploadWeights(stop, w, fill)
		}
		if w.size != size {
			d.mu.Unlock()
			return nil, fmt.Errorf("%w: %d bytes of %s, which has %d", ErrBuffer, size, name, w.size)
		}
		if w.refs++; w.refs == 1 {
			d.warm -= charged(size)
		}
		d.mu.Unlock()
		select {
		case <-w.ready:
			if w.err == nil {
				return w, nil
			} // The other run's upload failed, perhaps only because that run was stopped, so retry.
		case <-stop:
			d.release(w)
			return nil, ErrClosed
		}
	}
}

// uploadWeights copies new weights to the device. On failure it removes them from the cache.
func (d *Device) uploadWeights(stop <-chan struct{}, w *weights, fill func(uint64, []byte) error) error {
	b, err := d.alloc(w.size, charged(w.size))
	if err == nil {
		if err = d.copyIn(stop, b, w.size, fill); err != nil {
			d.free(b, charged(w.size))
		}
	}
	d.mu.Lock()
	w.b = b
	w.err = err
	if err != nil {
		delete(d.weights, w.name)
	}
	d.mu.Unlock()
	close(w.ready)
	return err
}

func (d *Device) copyIn(stop <-chan struct{}, b kernel.Buffer, size uint64, fill func(uint64, []byte) error) error {
	if _, discards := d.b.(*noopBackend); discards { // Metering a model then takes no time for its gigabytes.
		return nil
	}
	host := make([]byte, min(size, uploadChunk))
	for off := uint64(0); off < size; off += uint64(len(host)) {
		select {
		case <-stop:
			return ErrClosed
		default:
		}
		p := host[:min(uint64(len(host)), size-off)]
		if err := fill(off, p); err != nil {
			return err
		}
		if err := d.b.Write(b, off, p); err != nil {
			return d.fault(err)
		}
	}
	return nil
}

// release drops a reference to the cached weights w. Weights that no session uses stay on the device while they fit
// within the KeepWarm limit and the device's memory quota.
func (d *Device) release(w *weights) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.weights[w.name] != w { // The upload failed, so w is not cached.
		return
	}
	if w.refs--; w.refs > 0 {
		return
	}
	d.clock++
	w.lastUsed = d.clock
	d.warm += charged(w.size)
	for d.warm > d.maxWarm || d.used > d.quota {
		if !d.evictLocked() {
			break
		}
	}
}

// evictLocked frees the least recently used unreferenced weights and reports whether there were any.
func (d *Device) evictLocked() bool {
	var oldest *weights
	for _, w := range d.weights {
		if w.refs == 0 && (oldest == nil || w.lastUsed < oldest.lastUsed) {
			oldest = w
		}
	}
	if oldest == nil {
		return false
	}
	delete(d.weights, oldest.name)
	d.warm -= charged(oldest.size)
	d.freeLocked(oldest.b, charged(oldest.size))
	return true
}

// KeepWarm limits how many bytes of loaded data, such as model weights, stay cached in device memory while no session
// uses them. It evicts the least recently used data to meet the limit.
func (d *Device) KeepWarm(most uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for d.maxWarm = most; d.warm > d.maxWarm && d.evictLocked(); {
	}
}
