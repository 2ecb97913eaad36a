package record

import "crypto/sha256"

// A Register creates an account for its author's key, and moves the key's balances to that account. It also names a
// recovery key, which can regain control if the main key is lost or stolen. The account's ID is the hash of both keys
// and never changes, so a thief cannot substitute another recovery key.
type Register struct {
	Key      PublicKey `cbor:"1,keyasint"` // the author's key
	Recovery PublicKey `cbor:"2,keyasint"` // recovery key, to be stored separately
}

// Account returns the ID of the account that r creates.
func (r Register) Account() NodeID {
	b := append(append([]byte("idlemesh/account"), r.Key[:]...), r.Recovery[:]...)
	return sha256.Sum256(b)
}

// A Rotate replaces an account's key after 24 hours of ledger time, unless the recovery key vetoes the rotation.
type Rotate struct {
	Next Signed[Successor] `cbor:"1,keyasint"`
}

// A Successor is a new key's signed consent to become the key of an account.
type Successor struct {
	Account NodeID `cbor:"1,keyasint"`
}

// Type implements Record.
func (Successor) Type() Type { return "idlemesh/successor" }

// A Veto cancels a pending key rotation. It must be signed by the recovery key.
type Veto struct {
	Account NodeID `cbor:"1,keyasint"`
}

// A Revoke revokes an account's key immediately and cancels any pending rotation. Either the key itself or the
// recovery key may revoke, but only the recovery key may name a successor.
type Revoke struct {
	Account NodeID             `cbor:"1,keyasint"`
	Next    *Signed[Successor] `cbor:"2,keyasint,omitempty"`
}

// An Own makes its author the owner of a node, or gives up that ownership. The owner receives the node's earnings.
// The bond and holdback stay with the node, so each node needs a bond of its own.
type Own struct {
	Node *Signed[Owned] `cbor:"1,keyasint,omitempty"`
	Let  NodeID         `cbor:"2,keyasint,omitzero"` // account of the node to release
}

// An Owned is a node's consent to be owned.
type Owned struct {
	Owner NodeID `cbor:"1,keyasint"` // the owner's account
}

// Type implements Record.
func (Owned) Type() Type { return "idlemesh/owned" }
