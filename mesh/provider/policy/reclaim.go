package policy

import (
	"cmp"
	"fmt"

	"idlemesh/ledger/record"
)

// An OwnerCommand is the owner's manual override of the policy.
type OwnerCommand uint8

// Owner commands.
const (
	Sell  OwnerCommand = iota // Sell offers the device whenever the policy allows.
	Drain                     // Drain lets running tasks finish but starts no new ones.
	Pause                     // Pause stops all tasks and returns the device to the owner immediately.
)

// WhyPaused is the value of DeviceState.Why after Pause.
const WhyPaused = "paused by its owner"

const whyStarved = "its owner's work leaves tasks almost no CPU time"

// A State says whether a device is available to the market or reclaimed by its owner.
type State uint8

// Device states.
const (
	Free      State = iota // for sale
	Draining               // running tasks may finish, but no new ones start
	Reclaimed              // returned to the owner; no tasks may run
)

var states = [...]string{Free: "free", Draining: "draining", Reclaimed: "reclaimed"}

// String returns the state's name.
func (s State) String() string {
	if int(s) >= len(states) {
		return fmt.Sprintf("state %d", uint8(s))
	}
	return states[s]
}

// Unknown marks a value in a SensorReading that no sensor reports.
const Unknown = -1

// A SensorReading is a snapshot of a device's sensors and its owner's commands. Unavailable values are Unknown, not
// zero.
type SensorReading struct {
	At record.Millis
	// Processes is the number of other processes that are computing on the device. It excludes processes that have
	// only allocated memory.
	Processes int
	Load      int // percent of device time used by other processes
	Celsius   int
	Watts     int
	Wish      OwnerCommand
	DiskFull  bool   // the node has no disk space for inputs and outputs
	Held      uint64 // bytes of device memory known to be held by other processes
	Used      uint64 // bytes of device memory in use by all processes; zero if unknown
	// Available is the device memory, in bytes, that is free or used by this node's workers. Zero means unknown.
	Available uint64
	Present   Signals // signs of the owner at the machine
	// Host is the machine's memory if the device sells a part of it, and zero otherwise.
	Host HostMemory
	// Starved is how long other programs have left the node's tasks almost no CPU time, without interruption.
	Starved record.Millis
	// These fields come from a cluster scheduler such as Kubernetes, and each holds a reason or is empty. If Taken is
	// set, the scheduler needs the device immediately. If Cordoned is set, running tasks may finish but no new ones
	// may start.
	Taken, Cordoned string
	// Device holds the readings that receipts summarise. It is nil for a device without a UUID.
	Device *DeviceSensors
}

// DeviceSensors holds readings of a whole device, whichever process uses it. Unavailable numbers are Unknown.
type DeviceSensors struct {
	UUID, Driver            string
	Utilization, Milliwatts int   // Utilization is the percent of time in which a kernel ran.
	Millijoules, Errors     int64 // energy and uncorrected memory errors since the driver was loaded
	Throttled               bool
}

// A DeviceState holds a device's State, the reason for it, and the timers that control transitions. The zero value is
// Free.
type DeviceState struct {
	State State
	Why   string // human-readable reason; empty when free

	foreignLoadSince record.Millis // when load from other processes began; zero if there is none
	// lastActivity is the time of the last sensor reading that required returning the device to its owner. The
	// cooldown is measured from this time.
	lastActivity record.Millis
}

// Defaults for the reclaim policy.
const (
	defaultForeignLoad               = 5       // percent of device time
	foreignLoadDelay   record.Millis = 3_000   // how long foreign load must last before the device is reclaimed
	defaultCooldown    record.Millis = 180_000 // idle time before the device is for sale again
)

// A ReclaimPolicy sets the thresholds at which a device is withdrawn from the market. A zero field means the default,
// or no cap.
type ReclaimPolicy struct {
	Load       int           // percent of device time that other processes may use
	Quiet      record.Millis // cooldown before a reclaimed device is for sale again
	MaxCelsius int
	MaxWatts   int
	On         Signals // signs of the owner at the machine that also reclaim the device
	// Dedicated says that only the node uses the device. See Attribute.
	Dedicated bool
}

// Attribute returns a reading as the policy understands it. On a dedicated device, every process is the node's own,
// although the sensor may not recognize it, so the sensor's division of load and memory is discarded.
func (p Policy) Attribute(s SensorReading) SensorReading {
	if p.Presence.Dedicated {
		s.Processes, s.Load, s.Held, s.Available = 0, 0, 0, 0
	}
	return s
}

// Next returns the device state after a sensor reading. It considers the owner's command first, then the sale
// windows, then the sensors. If the sensors caused a reclaim, the device stays reclaimed for a cooldown period. If a
// command or the schedule caused it, there is no cooldown.
func (p Policy) Next(c DeviceState, s SensorReading) DeviceState {
	c.foreignLoadSince = trueSince(c.foreignLoadSince, s.At, s.Load > cmp.Or(p.Presence.Load, defaultForeignLoad))
	if why := p.scheduleReason(s); why != "" {
		return DeviceState{State: Reclaimed, Why: why, foreignLoadSince: c.foreignLoadSince}
	}
	why := p.sensorReason(c, s)
	switch {
	case why != "":
		return DeviceState{State: Reclaimed, Why: why, foreignLoadSince: c.foreignLoadSince, lastActivity: s.At}
	case c.lastActivity != 0 && s.At-c.lastActivity < cmp.Or(p.Presence.Quiet, defaultCooldown):
		return c
	case s.Wish == Drain:
		return DeviceState{State: Draining, Why: "draining, as its owner asked", foreignLoadSince: c.foreignLoadSince}
	case s.Cordoned != "":
		return DeviceState{State: Draining, Why: s.Cordoned, foreignLoadSince: c.foreignLoadSince}
	case s.DiskFull:
		return DeviceState{State: Draining, Why: "its disk is full or fails", foreignLoadSince: c.foreignLoadSince}
	case s.Starved >= drainWhenStarved:
		return DeviceState{State: Draining, Why: whyStarved, foreignLoadSince: c.foreignLoadSince}
	case s.Host.isLow():
		return DeviceState{State: Draining, Why: "its machine has little memory left", foreignLoadSince: c.foreignLoadSince}
	case !p.OpenAt(s.At):
		return DeviceState{State: Draining, Why: "its window ends within min-window", foreignLoadSince: c.foreignLoadSince}
	}
	return DeviceState{foreignLoadSince: c.foreignLoadSince}
}

// scheduleReason checks whether a pause, the sale windows or the cluster scheduler keep the device off the market. It
// returns the reason, or an empty string if none applies.
func (p Policy) scheduleReason(s SensorReading) string {
	switch {
	case s.Wish == Pause:
		return WhyPaused
	case !p.ForRunningTasks().OpenAt(s.At):
		return "outside its owner's windows"
	}
	return s.Taken
}

// sensorReason returns why the sensor reading requires reclaiming the device, or an empty string.
func (p Policy) sensorReason(c DeviceState, s SensorReading) string {
	q := p.Presence
	switch {
	case s.Processes > 0:
		return fmt.Sprintf("its owner's work: %d processes on the device", s.Processes)
	case c.foreignLoadSince != 0 && s.At-c.foreignLoadSince >= foreignLoadDelay:
		return fmt.Sprintf("its owner's work: %d %% of the device", s.Load)
	case s.Host.isExhausted():
		return "its owner needs the machine's memory"
	case s.Starved >= reclaimWhenStarved:
		return whyStarved
	case q.MaxCelsius > 0 && s.Celsius > q.MaxCelsius:
		return fmt.Sprintf("%d °C, above its owner's cap of %d", s.Celsius, q.MaxCelsius)
	case q.MaxWatts > 0 && s.Watts > q.MaxWatts:
		return fmt.Sprintf("%d W, above its owner's cap of %d", s.Watts, q.MaxWatts)
	}
	return (s.Present & q.On).reason()
}

func trueSince(was, now record.Millis, is bool) record.Millis {
	if !is {
		return 0
	}
	return cmp.Or(was, now)
}
