package record

// A Delegation authorises a second gateway to take over a job, and to spend the job's escrow while that gateway
// supervises the job. The author of a Delegation is the job's tenant.
type Delegation struct {
	Gateway NodeID `cbor:"1,keyasint"`
	Job     Ref    `cbor:"2,keyasint"`
	Amount  Amount `cbor:"3,keyasint"` // total that the gateway's leases may reserve and pay
	Rate    Amount `cbor:"4,keyasint"` // highest rate of those leases, per hour of reference-GPU work
	Expires Millis `cbor:"5,keyasint"` // ledger time after which the gateway may start no lease
}

// An Adopt makes its author, a gateway, the supervisor of a job. Only the first Adopt of each epoch is accepted. It
// fences off the previous supervisor: leases, vouchers and settlements of earlier epochs are rejected.
type Adopt struct {
	Job   Ref    `cbor:"1,keyasint"`
	Epoch uint32 `cbor:"2,keyasint"` // the job's current epoch plus one
}

// A Change schedules new mesh parameters. It needs approvals from a quorum of keepers.
type Change struct {
	N      uint32 `cbor:"1,keyasint"` // sequence number of the change, from 1
	Params Params `cbor:"2,keyasint"`
	From   Millis `cbor:"3,keyasint"` // ledger time at which it takes effect, at least a day ahead
}
