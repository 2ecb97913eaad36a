package gateway

// A jobState is what this gateway is doing about a job. The job's lock guards it, and only onLocked changes it.
// docs/internals/architecture.md shows the states with their owners.
type jobState uint8

const (
	observing  jobState = iota // another gateway supervises the job
	standingBy                 // this gateway takes over if the supervisor fails
	loading                    // this gateway supervises the job, and has yet to load its body
	active                     // the job's tasks are being placed and run
	closing                    // the Close entry is being written
	ended                      // the ledger has closed the job
)

// A jobEvent moves a job to another state.
type jobEvent uint8

const (
	evNone jobEvent = iota
	// These events come from ledger entries.
	evNamed    // the job or a Delegate entry names this gateway as a standby
	evAssigned // the job or an Adopt entry makes this gateway the supervisor
	evReplaced // an Adopt entry makes another gateway the supervisor
	evClosed   // the job has been closed or its last task has been settled
	// These events are local to the supervisor.
	evLoaded      // the body is loaded, or is lost for good
	evFinished    // no task can run any more
	evCloseFailed // the ledger has rejected the Close entry
)

func (s jobState) supervised() bool { return s == loading || s == active || s == closing }

// after returns the state that follows an event. An event that does not apply to the state leaves it unchanged.
func (s jobState) after(e jobEvent) jobState {
	switch {
	case s == ended || e == evClosed:
		return ended
	case e == evAssigned:
		return loading
	case e == evNamed && s == observing, e == evReplaced && s.supervised():
		return standingBy
	case e == evLoaded && s == loading, e == evCloseFailed && s == closing:
		return active
	case e == evFinished && s == active:
		return closing
	}
	return s
}

// onLocked applies an event to a job, and reports whether that changed its state.
func (j *job) onLocked(e jobEvent) bool {
	was := j.state
	j.state = was.after(e)
	return j.state != was
}

// An attemptState is the progress of a lease that this process supervises. Only the attempt's goroutine uses it.
type attemptState uint8

const (
	staging  attemptState = iota // the provider is downloading the inputs
	running                      // the provider has reported work
	settling                     // the receipt has arrived
	failing                      // the run has ended without an acceptable receipt
	cutting                      // the Cut entry is being written
	finished                     // the lease has ended, or this process has given it up
)

// A leaseState says whether an attempt's lease is in the ledger. It is independent of the attemptState, because a
// provider starts work before its lease is written.
type leaseState uint8

const (
	leaseUnwritten leaseState = iota
	leaseWritten              // by this attempt
	leaseRecovered            // the lease was read from the ledger after a restart or a takeover
)
