package service

import (
	"errors"

	"idlemesh/gpu/model/batching"
	"idlemesh/sandbox/guest"
)

// verify examines random completions of an earlier replica, until it finds a wrong one.
func verify(c *guest.PartialCheck, e *batching.Engine) {
	exchanges := func(yield func(call, reply []byte) bool) { check(c.Exchanges(yield)) }
	completions, err := batching.DrawCompletions(exchanges, c.Draw)
	if errors.Is(err, batching.ErrImpossibleReply) {
		c.Report(false)
		return
	}
	for _, completion := range completions {
		right, err := e.Verify(completion)
		check(err)
		c.Report(right)
		if !right {
			return
		}
	}
}
