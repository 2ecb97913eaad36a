package record

// A Delegation is signed by a job's tenant and authorises a second gateway to take over the job. While that gateway
// supervises the job, it may spend from the job's escrow.
type Delegation struct {
	Gateway NodeID `cbor:"1,keyasint"`
	Job     Ref    `cbor:"2,keyasint"`
	Amount  Amount `cbor:"3,keyasint"` // spending limit across all of the gateway's leases
	Rate    Amount `cbor:"4,keyasint"` // price limit per hour of reference-GPU work
	Expires Millis `cbor:"5,keyasint"` // ledger time after which the gateway may start no lease
}

// An Adopt entry lets a gateway take over the supervision of a job, and increments the job's epoch. If several
// gateways compete for the same epoch, only the first succeeds. The epoch is a fencing token: the previous gateway
// can no longer sign leases or vouchers. Leases from earlier epochs continue if the job has standbys, and can only be
// cut otherwise.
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
