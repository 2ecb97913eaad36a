package workload

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"idlemesh/ledger/record"
)

// MaxModule is the size in bytes of the largest module that a node reads to identify it. The sandbox runs none that
// is larger.
const MaxModule = 256 << 20

// A Module is the identity of a Wasm module, which is the same for every tenant.
type Module struct {
	Hash      record.ModuleHash `json:"sha256"`
	Publisher record.NodeID     `json:"publisher,omitzero"` // zero unless the module has a valid signature
}

// A statement is what a publisher signs.
type statement struct {
	Module record.ModuleHash `cbor:"1,keyasint"`
}

// Type implements record.Record.
func (statement) Type() record.Type { return "idlemesh/module" }

const (
	headerSize = 8 // magic number and version of a Wasm binary
	// sectionName is the length-prefixed name of the custom section that holds the signature.
	sectionName = "\x12idlemesh.publisher"
)

// split separates a module from its signature, which is the content of its last section if that has sectionName. A
// guest cannot read custom sections, so leaving that one out of the hash hides nothing that affects a run.
func split(wasm []byte) (unsigned, signature []byte) {
	for at := headerSize; at < len(wasm); {
		size, n := binary.Uvarint(wasm[at+1:])
		if n <= 0 || size > uint64(len(wasm)-at-1-n) {
			break
		}
		end := at + 1 + n + int(size)
		if end == len(wasm) && wasm[at] == 0 {
			if rest, ok := bytes.CutPrefix(wasm[at+1+n:], []byte(sectionName)); ok {
				return wasm[:at], rest
			}
		}
		at = end
	}
	return wasm, nil
}

// Identify returns the identity of a module. It accepts any bytes, and ignores a signature that does not verify.
func Identify(wasm []byte) Module {
	unsigned, signature := split(wasm)
	m := Module{Hash: sha256.Sum256(unsigned)}
	if s, err := record.Open[statement](signature); err == nil && s.Value.Module == m.Hash {
		m.Publisher = s.By()
	}
	return m
}

// Sign returns a copy of a module that is signed by key. It replaces an earlier signature and keeps the module's hash.
func Sign(key crypto.Signer, wasm []byte) ([]byte, error) {
	unsigned, _ := split(wasm)
	s, err := record.Sign(key, statement{sha256.Sum256(unsigned)})
	if err != nil {
		return nil, err
	}
	header := binary.AppendUvarint([]byte{0}, uint64(len(sectionName)+len(s.Raw())))
	return slices.Concat(unsigned, header, []byte(sectionName), []byte(s.Raw())), nil
}
