package wire

import "idlemesh/ledger/record"

// A Publication offers a model to every member of the mesh, under its signer's name. Gateways keep its blobs for a
// year, or until it is replaced or removed.
type Publication struct {
	Name    string        `cbor:"1,keyasint"`
	Licence string        `cbor:"2,keyasint"`
	At      record.Millis `cbor:"3,keyasint"`
	Blobs   []record.Blob `cbor:"4,keyasint"` // public
	// Description says how to serve the model. Gateways do not interpret it; see package catalogue.
	Description []byte `cbor:"5,keyasint"`
}

// Type implements record.Record.
func (Publication) Type() record.Type { return "idlemesh/publication" }

// Expires returns the time at which gateways drop the publication.
func (p Publication) Expires() record.Millis { return p.At + 366*24*3_600_000 }

// A PublishRequest adds a publication whose blobs have been uploaded, and replaces an older one with the same name.
type PublishRequest struct {
	Model record.Signed[Publication] `cbor:"1,keyasint"`
}

// An UnpublishRequest removes one of the caller's publications.
type UnpublishRequest struct {
	Name string `cbor:"1,keyasint"`
}

// A Listing is a publication that a gateway holds.
type Listing struct {
	Model record.Signed[Publication] `cbor:"1,keyasint"`
	// Warm lists some current providers that have downloaded the model, those with the most bytes first.
	Warm []WarmCopy `cbor:"2,keyasint,omitempty"`
}

// A WarmCopy is a provider's cached copy of some or all of a model's blobs.
type WarmCopy struct {
	Node   record.NodeID `cbor:"1,keyasint"`
	Device record.Device `cbor:"2,keyasint"`
	Bytes  uint64        `cbor:"3,keyasint"`
}

// A BenchmarksRequest names a provider.
type BenchmarksRequest struct {
	Node record.NodeID `cbor:"1,keyasint"`
}

// A BenchmarksReply holds the benchmarks of those devices of a provider that have one.
type BenchmarksReply struct {
	Devices []record.Bench `cbor:"1,keyasint,omitempty"`
}
