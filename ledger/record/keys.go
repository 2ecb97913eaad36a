package record

import "crypto/sha256"

// A Register entry creates an account for its author's key, and moves the key's balances to that account. It also
// specifies a recovery key, which can regain control if the main key is lost or stolen. The account's ID is the hash
// of both keys and never changes, so a thief cannot substitute another recovery key.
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

// A Successor is a statement, signed with a new key, that this key agrees to become the signing key of an account.
type Successor struct {
	Account NodeID `cbor:"1,keyasint"`
}

// Type implements Record.
func (Successor) Type() Type { return "idlemesh/successor" }

// A Veto cancels a pending key rotation. It must be signed by the recovery key.
type Veto struct {
	Account NodeID `cbor:"1,keyasint"`
}

// A Revoke entry disables an account's key immediately and cancels any pending rotation. It may be signed by that key
// or by the recovery key. Only the recovery key may also install a replacement key.
type Revoke struct {
	Account NodeID             `cbor:"1,keyasint"`
	Next    *Signed[Successor] `cbor:"2,keyasint,omitempty"`
}

// An Own entry makes its author the owner of a node, or gives up that ownership. The owner receives the node's
// earnings. The bond and withheld earnings stay in the node's account, so each node needs a bond of its own.
type Own struct {
	Node *Signed[Owned] `cbor:"1,keyasint,omitempty"`
	Let  NodeID         `cbor:"2,keyasint,omitzero"` // account of the node whose ownership is given up
}

// An Owned record is a node's signed consent to being owned by the given account.
type Owned struct {
	Owner NodeID `cbor:"1,keyasint"` // the owner's account
}

// Type implements Record.
func (Owned) Type() Type { return "idlemesh/owned" }
