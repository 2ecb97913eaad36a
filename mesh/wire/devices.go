package wire

import "idlemesh/ledger/record"

// A Device is the state of one device of a provider, as its owner sees it.
type Device struct {
	Name  string `cbor:"1,keyasint" json:"name"` // such as cuda:1
	UUID  string `cbor:"2,keyasint,omitempty" json:"uuid,omitempty"`
	Offer Offer  `cbor:"3,keyasint" json:"offer"`
	// FreeVRAM is the device memory, in bytes, that a new task could get.
	FreeVRAM uint64 `cbor:"4,keyasint" json:"free_vram"`
	// Checked is when the device last passed a health check, or zero if it never has.
	Checked record.Millis `cbor:"5,keyasint,omitempty" json:"checked_unix_ms,omitempty"`
	Faults  uint32        `cbor:"6,keyasint,omitempty" json:"faults"` // failures since the node started
	// Exact reports whether the device has reproduced the golden vectors of the exact kernels.
	Exact bool `cbor:"9,keyasint,omitempty" json:"exact"`
}

// StateFailed is the Offer.State of a device that is withdrawn until it passes a health check.
const StateFailed = "failed"

// PerDevice returns one NodeInfo for each of the node's devices.
func (n NodeInfo) PerDevice() (all []NodeInfo) {
	for _, o := range append([]Offer{n.Offer}, n.More...) {
		n.Offer, n.More = o, nil
		all = append(all, n)
	}
	return all
}
