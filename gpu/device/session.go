package device

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/device/internal/repeat"
	"idlemesh/gpu/kernel"
)

var (
	// ErrQuota is returned when an allocation would exceed the session's or the device's quota.
	ErrQuota = errors.New("device memory quota reached")
	// ErrBuffer is returned for a handle that the session does not own, and for an out-of-bounds access.
	ErrBuffer = errors.New("no such place in device memory")
	// ErrReadOnly is returned for a write to a buffer from Session.Load, because other sessions may share that
	// buffer.
	ErrReadOnly = errors.New("an input on the device is read only")
	// ErrClosed is returned by a session that was closed.
	ErrClosed = errors.New("device session closed")
)

const (
	// page is the granularity of memory accounting, in bytes. Buffer sizes are rounded up to it, so that even a tiny
	// buffer uses up quota.
	page = 256
	// maxBuffers is the maximum number of live buffers per session.
	maxBuffers = 1 << 16
)

// A Session is one program run's access to a shared device. It has its own buffer handles, memory quota and usage
// counters. It is safe for concurrent use. Calls are serialized, except that Close interrupts running commands.
type Session struct {
	d     *Device
	quota uint64
	ref   kernel.Reference
	once  sync.Once
	stop  chan struct{}
	share share

	mu      sync.Mutex
	bufs    map[kernel.Buffer]buffer
	cache   [64]cacheEntry // direct-mapped cache of bufs, indexed by the handle's low bits
	last    kernel.Buffer
	used    uint64
	event   kernel.Event
	cmds    []kernel.Command // copy of the submitted commands, using the backend's buffer handles
	check   kernel.Checker
	picos   uint64
	spent   kernel.Spent
	unread  bool  // a ReadLater may be incomplete
	readErr error // first failure to complete one

	totals map[profileRow]*kernelTotals // nil unless the session is profiled
	// hostCalls is the backend's count of own kernels that had run on the CPU when the profile started.
	hostCalls uint64
}

type cacheEntry struct {
	h kernel.Buffer
	buffer
}

type buffer struct {
	b    kernel.Buffer // the backend's handle
	size uint64
	w    *weights // shared read-only weights; nil for a writable buffer
}

// Session opens a session that may allocate up to vram bytes of device memory, capped at the device's quota. Zero
// means the whole quota. Work is metered as the time that the reference GPU ref would need for it, whatever the
// actual hardware.
func (d *Device) Session(vram uint64, ref kernel.Reference) *Session {
	if vram == 0 || vram > d.maxQuota {
		vram = d.maxQuota
	}
	s := &Session{d: d, quota: vram, ref: ref, stop: make(chan struct{}), bufs: map[kernel.Buffer]buffer{}}
	s.check.Size = func(b kernel.Buffer) uint64 { return s.findLocked(b).size }
	s.check.Fixed = func(b kernel.Buffer) bool { return s.findLocked(b).w != nil }
	return s
}

// findLocked returns the buffer for handle h, or the zero buffer if h is 0 or unknown.
func (s *Session) findLocked(h kernel.Buffer) buffer {
	n := &s.cache[h%64]
	if n.h != h {
		*n = cacheEntry{h, s.bufs[h]}
	}
	return n.buffer
}

// Alloc returns a zeroed buffer of size bytes. Handles count up from 1 and are never reused.
func (s *Session) Alloc(size uint64) (kernel.Buffer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkAllocLocked(size); err != nil {
		return 0, fmt.Errorf("alloc: %w", err)
	}
	b, err := s.d.alloc(size, charged(size))
	if err != nil {
		return 0, fmt.Errorf("alloc: %w", err)
	}
	s.used += charged(size)
	return s.addLocked(buffer{b: b, size: size}), nil
}

// checkAllocLocked returns an error if the session may not allocate another buffer of size bytes.
func (s *Session) checkAllocLocked(size uint64) error {
	switch {
	case s.closed():
		return ErrClosed
	case size == 0:
		return fmt.Errorf("%w: a buffer has at least one byte", ErrBuffer)
	case charged(size) > s.quota-s.used:
		return fmt.Errorf("%w: %d bytes asked for, %d of %d free", ErrQuota, size, s.quota-s.used, s.quota)
	case len(s.bufs) >= maxBuffers || s.last == math.MaxUint32:
		return fmt.Errorf("%w: %d buffers at once", ErrQuota, maxBuffers)
	}
	return nil
}

// addLocked registers b under the next handle and returns that handle.
func (s *Session) addLocked(b buffer) kernel.Buffer {
	s.last++
	s.bufs[s.last] = b
	s.cache[s.last%64] = cacheEntry{}
	return s.last
}

// Free zeroes and releases the buffer.
func (s *Session) Free(b kernel.Buffer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	buf, ok := s.bufs[b]
	if !ok {
		return fmt.Errorf("free: %w: handle %d", ErrBuffer, b)
	}
	s.freeLocked(b, buf)
	return nil
}

func (s *Session) freeLocked(b kernel.Buffer, buf buffer) {
	charge := charged(buf.size)
	if buf.w != nil {
		s.d.release(buf.w)
	} else {
		s.d.free(buf.b, charge)
	}
	s.used -= charge
	delete(s.bufs, b)
	s.cache[b%64] = cacheEntry{}
}

// Write copies p to the buffer at off, after the submitted commands. It need not wait for them.
func (s *Session) Write(b kernel.Buffer, off uint64, p []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	buf, err := s.writableLocked(b, off, len(p))
	if err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return s.d.fault(s.d.b.Write(buf.b, off, p))
}

// A zeroingBackend is a Backend that can zero a buffer, after all earlier work, without a transfer from the host.
type zeroingBackend interface {
	Zero(b kernel.Buffer) error
}

// Zero sets a whole buffer to zero on the device, after the submitted commands. It returns errors.ErrUnsupported if the
// backend has no such operation, and the caller must then use Write.
func (s *Session) Zero(b kernel.Buffer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	buf, err := s.writableLocked(b, 0, 0)
	if err != nil {
		return fmt.Errorf("zero: %w", err)
	}
	backend, ok := s.d.b.(zeroingBackend)
	if !ok {
		return errors.ErrUnsupported
	}
	return s.d.fault(backend.Zero(buf.b))
}

// Read waits for the submitted commands, and copies from the buffer at off into p.
func (s *Session) Read(b kernel.Buffer, off uint64, p []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	buf, err := s.checkRangeLocked(b, off, len(p))
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	if err := s.d.fault(s.d.b.Read(buf.b, off, p)); err != nil {
		return err
	}
	s.unread = s.unread && len(p) == 0
	return s.d.await(&s.share, allEvents)
}

// ReadLater is like Read, but need not wait. The contents of p are valid once Flush has returned nil.
func (s *Session) ReadLater(b kernel.Buffer, off uint64, p []byte) error {
	if !s.Asynchronous() {
		return s.Read(b, off, p)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	buf, err := s.checkRangeLocked(b, off, len(p))
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	s.unread = true
	return s.d.fault(s.d.queue.backend.ReadLater(buf.b, off, p))
}

// Flush completes all calls of ReadLater, even after Close. It does not wait if a Read has followed them.
func (s *Session) Flush() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.flushLocked()
}

func (s *Session) flushLocked() error {
	if s.unread {
		defer s.d.watch()()
		s.unread, s.readErr = false, cmp.Or(s.readErr, s.d.fault(s.d.queue.backend.Sync()))
	}
	return s.readErr
}

// Asynchronous reports whether Submit can return before its commands have finished.
func (s *Session) Asynchronous() bool { return s.d.queue.backend != nil }

// checkRangeLocked returns the session's buffer b, and fails unless it exists and has n bytes at off.
func (s *Session) checkRangeLocked(b kernel.Buffer, off uint64, n int) (buffer, error) {
	buf, ok := s.bufs[b]
	if !ok {
		return buf, fmt.Errorf("%w: handle %d", ErrBuffer, b)
	}
	if off > buf.size || buf.size-off < uint64(n) {
		return buf, fmt.Errorf("%w: %d bytes at %d of buffer %d, which has %d", ErrBuffer, n, off, b, buf.size)
	}
	return buf, nil
}

// writableLocked returns the session's buffer b for a write of n bytes at off. It fails if the range is not within the
// buffer, or if the buffer holds shared weights, which are read-only.
func (s *Session) writableLocked(b kernel.Buffer, off uint64, n int) (buffer, error) {
	buf, err := s.checkRangeLocked(b, off, n)
	if err == nil && buf.w != nil {
		err = fmt.Errorf("%w: handle %d", ErrReadOnly, b)
	}
	return buf, err
}

// Submit validates every command and then runs them in order. If any command is invalid, none runs. Once the first
// command starts, all of them are billed. The returned event numbers the session's successful submissions, starting
// at 1.
//
// On a GPU, Submit returns when the commands are queued, and blocks only while the queue is full or other sessions
// compete for the device. A failure of the commands is then returned by later calls of Submit, Read and Wait. On other
// devices it blocks until the commands finish, unless Close interrupts it.
func (s *Session) Submit(cmds []kernel.Command) (kernel.Event, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	cost, picos, err := s.stageLocked(cmds)
	if err != nil {
		return 0, err
	}
	begun, err := s.launchLocked(cmds, cost)
	if begun { // Once the commands have started, all of them are billed even if one failed.
		s.picos += picos
		s.spent.FLOP += cost.FLOP
		s.spent.Bytes += cost.Bytes
	}
	if err != nil {
		return 0, fmt.Errorf("submit: %w", err)
	}
	s.event++
	return s.event, nil
}

// stageLocked validates cmds and copies them to s.cmds with the backend's buffer handles. It returns their cost.
func (s *Session) stageLocked(cmds []kernel.Command) (cost kernel.Cost, picos uint64, err error) {
	if s.closed() {
		return cost, 0, ErrClosed
	}
	if cost, picos, err = repeat.CheckList(&s.check, cmds, s.ref); err != nil {
		return cost, 0, fmt.Errorf("submit: %w", err)
	}
	s.cmds = append(s.cmds[:0], cmds...)
	for i := range s.cmds {
		c := &s.cmds[i]
		s.spent.Relaxed = s.spent.Relaxed || c.Relaxed()
		c.Dst.Buffer, c.A.Buffer = s.findLocked(c.Dst.Buffer).b, s.findLocked(c.A.Buffer).b
		c.B.Buffer, c.C.Buffer = s.findLocked(c.B.Buffer).b, s.findLocked(c.C.Buffer).b
	}
	return cost, picos, nil
}

func operands(c *kernel.Command) [4]*kernel.Operand {
	return [...]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
}

// chunksPerList sets how finely a long list of kernel commands is split, so that other sessions can use the device
// between the chunks. A chunk may cost 1/16 of the FLOP and memory traffic that one Submit call is allowed.
const chunksPerList = 16

// launchLocked starts the submitted commands. Unless the device is known to run them quickly, it does so in chunks, and
// releases the device to other sessions between chunks. The result begun reports whether any chunk started.
//
// The cmds parameter holds the commands as the caller of Submit wrote them, and cost is their total cost. Both serve
// only to choose the chunk boundaries. The device executes s.cmds, a copy in which Submit has replaced each buffer
// handle with the one that the backend allocated.
func (s *Session) launchLocked(cmds []kernel.Command, cost kernel.Cost) (begun bool, err error) {
	whole := fitsChunk(cost) || s.d.queue.isShort(cost, len(cmds))
	chunkEnd := 0
	if whole {
		chunkEnd = len(cmds)
	}
	for from := 0; from < len(cmds) && err == nil; {
		if from == chunkEnd {
			chunkEnd, cost = s.chunkEndLocked(cmds, from)
		}
		to := chunkEnd
		var timer *atomic.Uint64
		if s.totals != nil {
			to, cost, timer = s.profileChunkLocked(cmds, from, to)
		}
		var started bool
		if s.Asynchronous() {
			b := batch{owner: &s.share, event: s.event + 1, nominal: nominalTime(cost, to-from), timer: timer}
			started, err = s.d.enqueue(b, s.stop, s.cmds[from:to])
		} else {
			before := s.share.busy.Load()
			started, err = s.d.launch(&s.share, s.stop, s.cmds[from:to])
			if timer != nil {
				timer.Add(s.share.busy.Load() - before)
			}
		}
		begun = begun || started
		from = to
	}
	return begun, err
}

func fitsChunk(c kernel.Cost) bool {
	return c.FLOP <= kernel.MaxFLOP/chunksPerList && c.Bytes <= kernel.MaxBytes/chunksPerList
}

// chunkEndLocked returns the largest index end for which cmds[from:end] is cheap enough to run without yielding the
// device to other sessions, and the cost of that range. The range always has at least one command.
func (s *Session) chunkEndLocked(cmds []kernel.Command, from int) (end int, sum kernel.Cost) {
	for end = from; end < len(cmds); end++ {
		c, _ := kernel.Check(&cmds[end], s.check.Size) // The list has been validated.
		if end > from && cmds[end-1].Op != kernel.Arguments && !fitsChunk(sum.Add(c)) {
			break
		}
		sum = sum.Add(c)
	}
	return end, sum
}

// Wait blocks until the commands of ev have finished. It returns an error unless ev came from a Submit call on this
// session.
func (s *Session) Wait(_ context.Context, ev kernel.Event) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ev == 0 || ev > s.event {
		return fmt.Errorf("wait: event %d was not submitted", ev)
	}
	if err := s.d.await(&s.share, ev); err != nil {
		return fmt.Errorf("wait: %w", err)
	}
	return nil
}

// Spent returns the session's usage so far: FLOP, bytes of memory traffic, device time and metered work. The device
// time leaves out commands in flight.
func (s *Session) Spent() kernel.Spent {
	s.mu.Lock()
	defer s.mu.Unlock()
	spent := s.spent
	spent.Work, spent.Busy = s.picos/1000, s.share.busy.Load()
	return spent
}

// Close interrupts any running command list or waits for those in flight, then zeroes and frees all of the session's
// buffers.
func (s *Session) Close() error {
	s.once.Do(func() { close(s.stop) })
	s.mu.Lock()
	defer s.mu.Unlock()
	// Their errors have gone to the OnFault callback, and do not keep the memory from being freed.
	_, _ = s.flushLocked(), s.d.await(&s.share, allEvents)
	s.d.scheduler.leave(&s.share)
	for b, buf := range s.bufs {
		s.freeLocked(b, buf)
	}
	return nil
}

func (s *Session) closed() bool { return isClosed(s.stop) }

func isClosed(stop <-chan struct{}) bool {
	select {
	case <-stop:
		return true
	default:
		return false
	}
}

// charged returns the bytes of quota that a buffer of the given size uses. It rounds size up to a multiple of 256,
// saturating at math.MaxUint64.
func charged(size uint64) uint64 {
	if size > math.MaxUint64-page {
		return math.MaxUint64
	}
	return (size + page - 1) / page * page
}
