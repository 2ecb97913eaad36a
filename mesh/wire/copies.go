package wire

import "idlemesh/ledger/record"

// A CopyRequest describes the caller's copy of the ledger.
type CopyRequest struct {
	Size uint64           `cbor:"1,keyasint,omitempty"`
	Key  record.PublicKey `cbor:"2,keyasint"` // of the caller
	// Addrs lists where the caller would listen as a keeper.
	Addrs []string `cbor:"3,keyasint,omitempty"`
}

// A CopyReply has the latest tree head.
type CopyReply struct {
	Head HeadReply `cbor:"1,keyasint"`
	// Successors has the addresses of the operators' nodes, where a member looks for the team if its keepers are lost.
	Successors map[record.NodeID][]string `cbor:"2,keyasint,omitempty"`
}

// A CopiesRequest selects copies of the ledger.
type CopiesRequest struct {
	OnlyOperators bool `cbor:"1,keyasint,omitempty"`
}

// A LedgerCopy is what a node has last reported about its copy.
type LedgerCopy struct {
	Report CopyRequest   `cbor:"1,keyasint"`
	Seen   record.Millis `cbor:"2,keyasint"`
	// IsOperators says that an operator owns the node.
	IsOperators bool `cbor:"3,keyasint,omitempty"`
}

// A CopyHolder is a node that keeps a copy of the ledger, as a keeper has last seen it.
type CopyHolder struct {
	Node record.NodeID `cbor:"1,keyasint"`
	Addr string        `cbor:"2,keyasint,omitempty"` // from which it has called
	Seen record.Millis `cbor:"3,keyasint"`
}

// A CopyDescription is one of a node's replies about its copy. The first has the head, and each other one a holder.
type CopyDescription struct {
	Head   *HeadReply  `cbor:"1,keyasint,omitempty"`
	Holder *CopyHolder `cbor:"2,keyasint,omitempty"`
}

// A SetAside names a history that a node no longer extends.
type SetAside struct {
	Name string `cbor:"1,keyasint"`
	Head string `cbor:"2,keyasint"`           // signed
	From uint64 `cbor:"3,keyasint,omitempty"` // the first entry to read
}
