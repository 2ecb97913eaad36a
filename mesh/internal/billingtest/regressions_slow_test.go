//go:build slow

package billingtest

import "testing"

// These seeds have found faults. A change to newSchedule gives them other schedules.
//
// Slow: Each simulates a whole mesh.
func TestSchedulesThatHaveFailed(t *testing.T) {
	for _, seed := range []uint64{
		47,     // A task exceeds the gateway, and its checker fails once.
		70,     // An honest lease resumes from a cheat's snapshot, and has only one checker.
		261,    // A rank poisons its pool and leaves.
		263,    // A cheat says that its disk is full.
		270,    // A tenant stops a job that has a transcript.
		321,    // A keeper fails while the gateway starts.
		368,    // A lost rank has resumed from a snapshot with a transcript.
		1265,   // Only the last commitment of an interim receipt is wrong.
		1292,   // The gateway lacks the memory to replay a lost rank.
		1610,   // The gateway's disk fails while it settles the work of a provider that has crashed.
		1820,   // A cheat contradicts a large task without commitments, which the gateway can repeat.
		2110,   // A rank's node restarts while its gateway still waits for the lease.
		2658,   // An earlier attempt of a verified service has sent wrong responses.
		4697,   // The gateway's disk refuses the manifest of a provider that leaves for longer than the retention.
		7506,   // A tenant cancels while the upload of a finished task is stalled.
		7867,   // A rank's lease reaches the ledger after another rank has been paid and leased again.
		20215,  // The only checker says that it is idle, and turns away every request.
		20290,  // The only checker has never had a lease, and must upload the operands of a wrong call.
		100430, // A lease starts again after a shutdown, and is interrupted before it has reached its earlier snapshot.
		101033, // A cheat is interrupted in its first call.
		200108, // A lost rank's provider is among the checkers that could repeat its messages.
		201054, // A tenant challenges one lease while another awaits its check.
		201142, // A slow check of a delivered lease outlasts its provider's crash.
		201850, // A gateway's own node loses a lease that has saved a snapshot.
		250031, // The only checker objects, and vanishes during the bisection.
		250263, // Only the provider that is being checked is free to repeat the messages of a lost rank.
		251321, // A lease is given a cheat's snapshot, and runs again from the beginning after a shutdown.
		301206, // A provider finds its job cancelled just before its restarted gateway reconnects.
		303720, // A cheat is interrupted in its first wrong call, which is not its first call.
		310301, // A cheat resumes from its own snapshot, which is refuted during the check of its result.
		401373, // Two checks retry at the same moments, and need the same slot.
	} {
		playSeed(t, seed, coverage{})
	}
}
