package offload

import (
	"sync"
	"time"
)

// A CompilerUse records when a driver's compiler runs. The zero value is usable.
type CompilerUse struct {
	mu      sync.Mutex
	running int
	ended   time.Time
}

// Begin records that the compiler runs until end is called.
func (u *CompilerUse) Begin() (end func()) {
	u.add(1)
	return func() { u.add(-1) }
}

func (u *CompilerUse) add(n int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.running += n
	u.ended = time.Now()
}

// Last returns the latest time at which the compiler was running, or the zero time if it has never run.
func (u *CompilerUse) Last() time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.running > 0 {
		return time.Now()
	}
	return u.ended
}
