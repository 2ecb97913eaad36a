package cpu

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// A workerPool runs one command at a time, spreading its blocks of work over at most GOMAXPROCS goroutines, including
// the caller. Workers are started when a command first has several blocks. Commands often follow each other within
// microseconds, so idle goroutines spin before they sleep. After a launch, workers spin once more in case another
// launch follows, and then exit.
type workerPool struct {
	o       *call
	do      func(o *call, block int)
	n       int
	claim   atomic.Uint64 // command sequence number (high 32 bits) and count of unclaimed blocks (low 32 bits)
	pending atomic.Int64  // blocks that have not finished
	asleep  atomic.Int32  // sleeping goroutines, including the launching one
	running *sync.WaitGroup

	mu      sync.Mutex
	cond    sync.Cond
	active  bool // true while a launch is using the workers
	workers int
}

const (
	unclaimed = 1<<32 - 1 // mask for the block count in claim
	// spinLimit is how many times an idle goroutine polls before it sleeps. That takes about 100 µs, which is longer
	// than most blocks of a decode step and longer than waking a thread.
	spinLimit = 50000
	// yieldInterval is the number of polls after which a spinning worker yields the CPU. Only workers yield. The
	// goroutine that called Launch may be locked to its OS thread, so yielding there would force a costly thread
	// switch.
	yieldInterval = 100
)

// run invokes the callback for each block in [0, n) and waits until all blocks are done.
func (t *workerPool) run(o *call, n int, do func(o *call, block int)) {
	t.start()
	t.o, t.n, t.do = o, n, do
	t.pending.Store(int64(n))
	t.claim.Store((t.claim.Load() | unclaimed) + 1 | uint64(n))
	t.wakeAll()
	t.work()
	t.await(spinLimit, func() bool { return t.pending.Load() == 0 })
}

// start starts workers until there are GOMAXPROCS-1 of them.
func (t *workerPool) start() {
	// Only the launching goroutine writes t.active, so that goroutine can read the field without the lock.
	if t.active {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.active = true; t.cond.L == nil {
		t.cond.L = &t.mu
	}
	for ; t.workers < runtime.GOMAXPROCS(0)-1; t.workers++ {
		t.running.Go(t.workerLoop)
	}
}

func (t *workerPool) workerLoop() {
	for {
		t.work()
		if !t.await(yieldInterval, func() bool { return t.claim.Load()&unclaimed != 0 }) {
			return
		}
	}
}

// stop marks the end of a launch, which lets idle workers exit.
func (t *workerPool) stop() {
	if !t.active {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active, t.o, t.do = false, nil, nil
	t.cond.Broadcast()
}

// work claims and runs blocks until none are left. It may read t.o, t.do and t.n only after claiming a block, because
// the launch overwrites them as soon as the last block finishes.
func (t *workerPool) work() {
	for {
		c := t.claim.Load()
		if c&unclaimed == 0 {
			return
		}
		if !t.claim.CompareAndSwap(c, c-1) {
			continue
		}
		if !stopped(t.o.stop) {
			t.do(t.o, t.n-int(c&unclaimed))
		}
		if t.pending.Add(-1) == 0 {
			t.wakeAll()
		}
	}
}

// await spins and then sleeps until ready returns true. While spinning, it yields after every yieldEvery polls. If
// the launch has ended, it deregisters the calling worker and returns false.
func (t *workerPool) await(yieldEvery int, ready func() bool) bool {
	for i := 1; i < spinLimit; i++ {
		if ready() {
			return true
		}
		if i%yieldEvery == 0 {
			runtime.Gosched()
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asleep.Add(1)
	defer t.asleep.Add(-1)
	for !ready() {
		if !t.active {
			t.workers--
			return false
		}
		t.cond.Wait()
	}
	return true
}

func (t *workerPool) wakeAll() {
	if t.asleep.Load() > 0 {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.cond.Broadcast()
	}
}
