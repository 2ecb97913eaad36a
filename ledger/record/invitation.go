package record

import (
	"fmt"
	"unicode"
	"unicode/utf8"
)

// AccessParams says who may take part in a mesh.
type AccessParams struct {
	// InvitedOnly admits only accounts that have joined with an invitation or have received credits, and their nodes.
	InvitedOnly bool `cbor:"1,keyasint,omitempty" json:"invited_only"`
}

// An Invitation lets whoever holds a private key join the mesh and receive credits. Its author is an operator.
type Invitation struct {
	Key     PublicKey `cbor:"1,keyasint"`
	Credits Amount    `cbor:"2,keyasint,omitempty"` // granted to each account that joins
	Uses    uint32    `cbor:"3,keyasint"`
	Expires Millis    `cbor:"4,keyasint"`
	Note    string    `cbor:"5,keyasint,omitempty"` // at most 128 bytes
}

// An InvitationEnd revokes an invitation. Its author is an operator.
type InvitationEnd struct {
	Invitation NodeID `cbor:"1,keyasint"` // ID of the invitation's key
}

// An Admission is signed with an invitation's key. It names one account, so nobody else can use a copy of it.
type Admission struct {
	Member NodeID `cbor:"1,keyasint"` // the key that writes the join entry
}

// Type implements Record.
func (Admission) Type() Type { return "idlemesh/admission" }

// A Naming sets the name of its author's account. Names are not unique, so they are shown beside an ID.
type Naming struct {
	Name string `cbor:"1,keyasint"` // empty to remove the name
}

// MaxName is the most characters in a name.
const MaxName = 32

// Validate returns an error unless the name consists of letters, digits and the characters . _ - @. Such a name cannot
// hide or imitate the ID beside it.
func (n Naming) Validate() error {
	if utf8.RuneCountInString(n.Name) > MaxName {
		return fmt.Errorf("a name has at most %d characters", MaxName)
	}
	for _, r := range n.Name {
		if !unicode.Is(nameCharacters, r) {
			return fmt.Errorf("a name can contain letters, digits and . _ - @, but not %q", r)
		}
	}
	return nil
}

// nameCharacters is fixed, because every release must accept the same entries, and Go's own tables grow with Unicode.
// It covers the Latin, Greek, Cyrillic, Devanagari, Thai, kana, Han and Hangul scripts. Right-to-left scripts are left
// out, because they would reorder the ID beside the name.
var nameCharacters = &unicode.RangeTable{R16: []unicode.Range16{
	{Lo: '-', Hi: '.', Stride: 1}, {Lo: '0', Hi: '9', Stride: 1}, {Lo: '@', Hi: 'Z', Stride: 1},
	{Lo: '_', Hi: '_', Stride: 1}, {Lo: 'a', Hi: 'z', Stride: 1},
	{Lo: 0xc0, Hi: 0xd6, Stride: 1}, {Lo: 0xd8, Hi: 0xf6, Stride: 1}, {Lo: 0xf8, Hi: 0x24f, Stride: 1},
	{Lo: 0x388, Hi: 0x3ce, Stride: 1}, {Lo: 0x400, Hi: 0x481, Stride: 1}, {Lo: 0x48a, Hi: 0x52f, Stride: 1},
	{Lo: 0x901, Hi: 0x963, Stride: 1}, {Lo: 0xe01, Hi: 0xe4e, Stride: 1}, {Lo: 0x1e00, Hi: 0x1eff, Stride: 1},
	{Lo: 0x3041, Hi: 0x30ff, Stride: 1}, {Lo: 0x4e00, Hi: 0x9fff, Stride: 1}, {Lo: 0xac00, Hi: 0xd7a3, Stride: 1},
}, LatinOffset: 7}
