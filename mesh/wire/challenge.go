package wire

import "idlemesh/gpu/device/challenge"

// A ChallengeRequest asks a provider to prepare a test of one device.
type ChallengeRequest struct {
	ID     uint64         `cbor:"1,keyasint"` // names the challenge in its steps
	Device uint8          `cbor:"2,keyasint"`
	Spec   challenge.Spec `cbor:"3,keyasint"`
	// Urgent is set if a job waits for the result. Only such a challenge runs beside tasks.
	Urgent bool `cbor:"4,keyasint,omitempty"`
}

// A ChallengeReply says that a provider is ready for the first step, unless Capacity is set.
type ChallengeReply struct {
	// Rows is the size of the test. It is below the request's if the device has too little free memory.
	Rows uint32 `cbor:"1,keyasint,omitempty"`
	// Shared is set if tasks run on the device, so that a late answer says nothing about its speed.
	Shared bool `cbor:"2,keyasint,omitempty"`
	// Capacity, if not zero, admits that the machine has only this many bytes, which is less than it advertises.
	Capacity uint64 `cbor:"3,keyasint,omitempty"`
}

// A ChallengeStep is the next step of a challenge.
type ChallengeStep struct {
	ID     uint64         `cbor:"1,keyasint"`
	Device uint8          `cbor:"2,keyasint"`
	Step   challenge.Step `cbor:"3,keyasint"`
}

// A SpeedLimit tells a provider which speed its late answers support. The provider must advertise no more.
type SpeedLimit struct {
	Device uint8  `cbor:"1,keyasint"`
	Speed  uint32 `cbor:"2,keyasint"`
}

// An IdentifyReply lists the UUID of each of a provider's devices. A device without one has an empty string.
type IdentifyReply struct {
	UUIDs []string `cbor:"1,keyasint"`
}
