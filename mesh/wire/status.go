package wire

import "idlemesh/ledger/record"

// A StatusRequest asks for a node's roles and status.
type StatusRequest struct{}

// A StatusReply holds a node's public status.
type StatusReply struct {
	ID      record.NodeID `cbor:"1,keyasint" json:"node"`
	Version string        `cbor:"2,keyasint" json:"version"`
	Roles   []string      `cbor:"3,keyasint" json:"roles"`
	Mesh    record.Ref    `cbor:"4,keyasint" json:"mesh"`
	Name    string        `cbor:"5,keyasint" json:"mesh_name"`
	Addr    string        `cbor:"6,keyasint" json:"addr"`
	Since   record.Millis `cbor:"7,keyasint" json:"since_ms"`
	Offer   *Offer        `cbor:"8,keyasint,omitempty" json:"offer,omitempty"`
	// Jobs is the number of unfinished jobs that the node supervises.
	Jobs    uint32 `cbor:"9,keyasint,omitempty" json:"jobs"`
	Entries uint64 `cbor:"10,keyasint,omitempty" json:"entries"`
	// Ledger is the current ledger time, if the node is a keeper.
	Ledger record.Millis `cbor:"11,keyasint,omitempty" json:"ledger_time_ms,omitempty"`
}

// An Offer describes what a provider currently sells.
type Offer struct {
	Device  record.Device   `cbor:"1,keyasint" json:"device"`
	Ask     record.Amount   `cbor:"2,keyasint" json:"ask_ucr"` // price per device-hour
	Region  string          `cbor:"3,keyasint,omitempty" json:"region,omitempty"`
	Tiers   []record.Tier   `cbor:"4,keyasint" json:"tiers"`
	Slots   uint32          `cbor:"5,keyasint" json:"slots"`
	Leases  uint32          `cbor:"6,keyasint" json:"leases"` // number of running leases
	Open    bool            `cbor:"7,keyasint" json:"open"`
	Windows []record.Window `cbor:"8,keyasint,omitempty" json:"windows,omitempty"`
	Done    uint64          `cbor:"9,keyasint" json:"done"` // leases ended since the node started
	Grade   []string        `cbor:"10,keyasint,omitempty" json:"missing_layers,omitempty"`
	State   string          `cbor:"11,keyasint,omitempty" json:"state,omitempty"` // such as free, draining or suspended
	Why     string          `cbor:"12,keyasint,omitempty" json:"why,omitempty"`   // why the device is not free
	// Measured is when the device's speed was last benchmarked, or zero if never.
	Measured record.Millis `cbor:"13,keyasint,omitempty" json:"measured_unix_ms,omitempty"`
}

// A WishRequest carries an owner's command to a provider (a policy.OwnerCommand): 0 sell, 1 drain, 2 pause.
type WishRequest struct {
	Wish uint8 `cbor:"1,keyasint"`
}

// A MeshRequest asks for the mesh file.
type MeshRequest struct{}

// A MeshReply holds the signed mesh file.
type MeshReply struct {
	File record.Signed[record.Mesh] `cbor:"1,keyasint"`
}

// StartedBefore orders the processes that share a key. Both orders are false for two replies from the same process.
func (s StatusReply) StartedBefore(other StatusReply) bool {
	return s.Since < other.Since || s.Since == other.Since && s.Addr < other.Addr
}

// An ActivityReply says what a provider is doing now.
type ActivityReply struct {
	Tasks  []RunningTask `cbor:"1,keyasint,omitempty"`
	Memory []MemoryUse   `cbor:"2,keyasint,omitempty"` // one for each device, in the order of DeviceStatus
}

// A RunningTask is what an owner may know about a task. It has nothing of the job's private body.
type RunningTask struct {
	Job     record.Ref    `cbor:"1,keyasint" json:"job"`
	Shard   uint32        `cbor:"2,keyasint" json:"shard"`
	Tenant  record.NodeID `cbor:"3,keyasint" json:"tenant"`
	Devices []string      `cbor:"4,keyasint" json:"devices"`
	Started record.Millis `cbor:"5,keyasint" json:"started_unix_ms"`
	Charge  record.Amount `cbor:"6,keyasint" json:"charge_ucr"` // for the work or rent so far, before fees
}

// A MemoryUse is a measurement in bytes. For a GPU it covers all processes, and for a CPU the node's workers. Total is
// zero if the device cannot be measured.
type MemoryUse struct {
	Used  uint64 `cbor:"1,keyasint"`
	Total uint64 `cbor:"2,keyasint"`
}
