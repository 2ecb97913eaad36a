package record

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// A Ban excludes a key or a module from the mesh, and replaces any earlier ban of it. Exactly one of Key and Module is
// set.
type Ban struct {
	// N numbers the mesh's bans from 1, so that the approvals of a ban cannot be used again after it was lifted.
	N      uint32     `cbor:"1,keyasint"`
	Key    NodeID     `cbor:"2,keyasint,omitzero"` // a key or an account; the ban covers every key of the account
	Module ModuleHash `cbor:"3,keyasint,omitzero"`
	Reason string     `cbor:"4,keyasint"`
	Until  Millis     `cbor:"5,keyasint,omitempty"` // ledger time at which the ban expires; zero lifts a ban
}

// Subject names what b bans.
func (b Ban) Subject() string {
	if b.Key != (NodeID{}) {
		return "key " + b.Key.Short()
	}
	return "module " + b.Module.String()[:12]
}

// String describes a ban in force.
func (b Ban) String() string {
	if b.Until == Forever {
		return fmt.Sprintf("an operator has removed %s from the team: %s", b.Key.Short(), b.Reason)
	}
	return fmt.Sprintf("%s is banned until %s: %s", b.Subject(), b.Until.Time().UTC().Format("2006-01-02 15:04 UTC"),
		b.Reason)
}

// A ModuleHash is the SHA-256 of a Wasm module without its publisher's signature. Unlike the hash of the module's
// encrypted blob, it is the same for every tenant.
type ModuleHash [32]byte

// ParseModuleHash parses 64 hexadecimal digits, which may follow "sha256:".
func ParseModuleHash(s string) (h ModuleHash, _ error) {
	b, err := hex.DecodeString(strings.TrimPrefix(s, "sha256:"))
	if err != nil || len(b) != len(h) {
		return h, fmt.Errorf("%.80q is not a module hash: expected the 64 hex digits that meshctl module show prints", s)
	}
	return ModuleHash(b), nil
}

// String returns the hash in hexadecimal, as sha256sum prints it.
func (h ModuleHash) String() string { return hex.EncodeToString(h[:]) }

// MarshalText returns the hash in hexadecimal.
func (h ModuleHash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }
