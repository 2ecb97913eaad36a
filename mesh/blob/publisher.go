package blob

import (
	"sync"
	"sync/atomic"
)

// maxPublishing is the number of blobs of one transfer that may wait for the disk at once.
const maxPublishing = 8

// A publisher syncs the blobs of one stream while the next ones arrive. The zero value is usable, by one goroutine.
type publisher struct {
	slots   chan struct{}
	running sync.WaitGroup
	failure atomic.Pointer[error]
}

// start runs publish in the background, after waiting if maxPublishing calls are running. It does so even after an
// earlier failure, and returns the first error so far.
func (p *publisher) start(publish func() error) error {
	if p.slots == nil {
		p.slots = make(chan struct{}, maxPublishing)
	}
	p.slots <- struct{}{}
	p.running.Go(func() {
		if err := publish(); err != nil {
			p.failure.CompareAndSwap(nil, &err)
		}
		<-p.slots
	})
	return p.err()
}

func (p *publisher) wait() error {
	p.running.Wait()
	return p.err()
}

func (p *publisher) err() error {
	if err := p.failure.Load(); err != nil {
		return *err
	}
	return nil
}
