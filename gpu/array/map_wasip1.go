package array

import (
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

// isDeferred says whether Map returns before its items have run.
const isDeferred = true

func launchList(cmds []kernel.Command, requests []lazy.Request, times int) (faulted int, err error) {
	return guest.Launch(cmds, uint32(times), func(i int) (string, *kernel.Map) {
		return requests[i].Kernel.(*signature).name, &requests[i].Map
	})
}
