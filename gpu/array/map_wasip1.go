package array

import (
	"fmt"
	"os"
	"strings"

	"idlemesh/gpu/array/internal/unreturned"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

// isDeferred says whether Map returns before its items have run.
const isDeferred = true

// atExit fails a job that would otherwise succeed, if a Map has failed and no call has returned its error. meshctl
// makes a module with kernels call it last, because Go has no such hook.
//
//go:wasmexport array_at_exit
func atExit() {
	settle()
	if errs := unreturned.Take(); len(errs) > 0 {
		fmt.Fprintf(os.Stderr, "%v\nThe job fails, because the program has not checked this error.\n", errs[0])
		os.Exit(1)
	}
}

func launchList(cmds []kernel.Command, requests []lazy.Request, times int) (faulted int, err error) {
	faulted, err = guest.Launch(cmds, uint32(times), func(i int) (string, *kernel.Map) {
		return requests[i].Kernel.(*signature).name, &requests[i].Map
	})
	// A check repeats the host's words, so they stay the same in every release, and the advice for Go belongs here.
	if faulted >= 0 && strings.Contains(err.Error(), "the module has no kernel") {
		err = fmt.Errorf("the module has no kernel %q; mark the function with //idlemesh:kernel, and build the module "+
			"with meshctl module build or meshctl submit, because go build leaves kernels out",
			requests[faulted].Kernel.(*signature).name)
	}
	return faulted, err
}
