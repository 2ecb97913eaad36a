package record

import (
	"encoding/base64"
	"fmt"
)

// An Evidence proves that a keeper equivocated: it signed two tree heads of the same size with different roots. The
// proof is self-contained, so any party may submit it.
type Evidence struct {
	Keeper PublicKey `cbor:"1,keyasint"`
	Mesh   Ref       `cbor:"2,keyasint"` // ID of the mesh whose log was forked
	Size   uint64    `cbor:"3,keyasint"`
	A      HeadSign  `cbor:"4,keyasint"` // the head whose root sorts first
	B      HeadSign  `cbor:"5,keyasint"`
}

// A HeadSign is the root hash of a tree head and a keeper's signature over that head.
type HeadSign struct {
	Root Ref    `cbor:"1,keyasint"`
	Sign []byte `cbor:"2,keyasint"` // 64 bytes, over HeadText
}

// HeadText returns the bytes that a keeper signs for a tree head, which are the body of a C2SP tlog-checkpoint.
func HeadText(mesh Ref, size uint64, root Ref) []byte {
	return fmt.Appendf(nil, "idlemesh/%s\n%d\n%s\n", mesh, size, base64.StdEncoding.EncodeToString(root[:]))
}
