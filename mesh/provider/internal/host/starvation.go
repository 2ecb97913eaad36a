package host

import (
	"time"
)

// Tasks count as starved if they get less than 1/starvedFactor of the CPU time that they ask for. The factor is half of
// that at which a gateway calls a task slow.
const starvedFactor = 5

// A Starvation sums the time for which the node's tasks were starved.
type Starvation struct {
	Current time.Duration // without interruption until now
	Total   time.Duration // since the provider has started
}

// Add accounts for an interval in which the workers could have used the given number of CPUs.
func (s *Starvation) Add(use CPUUse, interval time.Duration, cpus int) {
	wanted := time.Duration(min(use.Runnable, cpus)) * interval
	if starvedFactor*use.Ran >= wanted {
		s.Current = 0
		return
	}
	s.Current += interval
	s.Total += interval
}
