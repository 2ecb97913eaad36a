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
//
// The caller and every second worker take blocks from the front, and the other workers from the back. Consecutive
// commands then tend to give a core the same part of a tensor, which is still in its cache.
type workerPool struct {
	o       *call
	do      func(o *call, block int)
	claim   atomic.Uint64 // first unclaimed block (high 32 bits) and count of unclaimed blocks (low 32 bits)
	pending atomic.Int64  // blocks that have not finished
	asleep  atomic.Int32  // sleeping goroutines, including the launching one
	running *sync.WaitGroup

	mu      sync.Mutex
	cond    sync.Cond
	active  atomic.Bool // true while a launch is using the workers
	workers int
}

const (
	unclaimed = 1<<32 - 1 // mask for the block count in claim
	// spinLimit is how many times an idle goroutine polls before it sleeps. That takes about 100 µs, which is longer
	// than most blocks of a decode step and longer than waking a thread.
	spinLimit = 50000
	// launchSpinLimit replaces spinLimit during a launch. The threads of a large matmul can finish a millisecond apart,
	// and one that sleeps is late for the next command.
	launchSpinLimit = 20 * spinLimit
	// yieldInterval is the number of polls after which a spinning worker yields the CPU. Only workers yield. The
	// goroutine that called Launch may be locked to its OS thread, so yielding there would force a costly thread
	// switch.
	yieldInterval = 100
	// osYieldInterval is the number of polls between yields to the OS scheduler in a long wait. The scheduler may wake
	// a thread on a CPU where another one spins, and would otherwise leave it waiting there for a whole tick.
	osYieldInterval = 2048
)

// run invokes the callback for each block in [0, n) and waits until all blocks are done.
func (t *workerPool) run(o *call, n int, do func(o *call, block int)) {
	t.start()
	t.o, t.do = o, do
	t.pending.Store(int64(n))
	t.claim.Store(uint64(n))
	t.wakeAll()
	t.work(false, o.threads)
	t.await(launchSpinLimit, func() bool { return t.pending.Load() == 0 })
}

// start starts workers until there are GOMAXPROCS-1 of them.
func (t *workerPool) start() {
	if t.active.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active.Store(true)
	if t.cond.L == nil {
		t.cond.L = &t.mu
	}
	for threads := runtime.GOMAXPROCS(0); t.workers < threads-1; t.workers++ {
		fromBack := t.workers%2 == 0
		t.running.Go(func() { t.workerLoop(fromBack, threads) })
	}
}

func (t *workerPool) workerLoop(fromBack bool, threads int) {
	for {
		t.work(fromBack, threads)
		if !t.await(yieldInterval, func() bool { return t.claim.Load()&unclaimed != 0 }) {
			return
		}
	}
}

// stop marks the end of a launch, which lets idle workers exit.
func (t *workerPool) stop() {
	if !t.active.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active.Store(false)
	t.o, t.do = nil, nil
	t.cond.Broadcast()
}

// work claims and runs blocks until none are left. It claims several at a time while there are many (guided
// self-scheduling), because each claim moves a cache line between cores. It may read t.o and t.do only after a claim,
// because the launch overwrites them as soon as the last block finishes.
func (t *workerPool) work(fromBack bool, threads int) {
	for {
		c := t.claim.Load()
		first, left := c>>32, c&unclaimed
		if left == 0 {
			return
		}
		n := max(1, left/uint64(4*max(threads, 1)))
		rest, step := c-n+n<<32, 1
		if fromBack {
			first, rest, step = first+left-1, c-n, -1
		}
		if !t.claim.CompareAndSwap(c, rest) {
			continue
		}
		for i := 0; i < int(n) && !stopped(t.o.stop); i++ {
			t.do(t.o, int(first)+i*step)
		}
		if t.pending.Add(-int64(n)) == 0 {
			t.wakeAll()
		}
	}
}

// await spins and then sleeps until ready returns true. While spinning, it yields after every yieldEvery polls. If
// the launch has ended, it deregisters the calling worker and returns false.
func (t *workerPool) await(yieldEvery int, ready func() bool) bool {
	for i := 1; i < spinLimit || i < launchSpinLimit && t.active.Load(); i++ {
		if ready() {
			return true
		}
		if i%yieldEvery == 0 {
			runtime.Gosched()
		}
		if i >= spinLimit/2 && i%osYieldInterval == 0 {
			osYield()
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asleep.Add(1)
	defer t.asleep.Add(-1)
	for !ready() {
		if !t.active.Load() {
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
