package term

import (
	"fmt"

	"idlemesh/mesh/wire"
)

// Duty describes what a node is doing apart from its tasks, such as "benchmarking the device".
func Duty(d wire.Duty) string {
	task := fmt.Sprintf("task %d of %s", d.Shard, d.Job.JobID())
	var text string
	switch d.Kind {
	case wire.DutyDelivery:
		text = "recomputing its own " + task + " to deliver it"
	case wire.DutyCheck:
		text = "checking the result of " + task
	case wire.DutyBenchmark:
		text = "benchmarking the device"
	case wire.DutyCompile:
		text = "compiling a bundled module for later tasks"
	case wire.DutySelfTest:
		text = "running a self-test of the device"
	case wire.DutyDeviceTest:
		text = "answering a gateway's test of the device"
	default:
		text = Clean(d.Kind)
	}
	if d.Started != 0 {
		text += ", for " + Stamp(d.Started).Age()
	}
	return text
}
