package blob

import (
	"io"
	"math/bits"

	"lukechampine.com/blake3/guts"

	"idlemesh/ledger/record"
)

// groupBytes is the size of a group, the unit of verification. Each group is an aligned subtree of the BLAKE3 hash
// tree.
const groupBytes = 1 << 20

// Sum returns the name of a blob: its BLAKE3 hash.
func Sum(b []byte) record.Ref { return rootOf(subtree(b, 0)) }

// SumReader returns the BLAKE3 hash and the size of the contents of r.
func SumReader(r io.Reader) (record.Ref, int64, error) {
	var t tree
	buf := make([]byte, groupBytes)
	for {
		n, err := io.ReadFull(r, buf)
		if n > 0 || len(t.leaves) == 0 {
			t.add(buf[:n])
		}
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			ref, _ := t.sum()
			return ref, t.size, nil
		}
		if err != nil {
			return record.Ref{}, 0, err
		}
	}
}

// A tree computes a blob's BLAKE3 hash tree incrementally, one group at a time.
type tree struct {
	size   int64
	leaves []leaf
	first  record.Ref // the blob's hash if it has only one group
}

// add hashes the next group. Only the last group may be shorter than groupBytes.
func (t *tree) add(b []byte) {
	n := subtree(b, uint64(t.size/guts.ChunkSize))
	if t.size == 0 {
		t.first = rootOf(n)
	}
	t.leaves = append(t.leaves, leafBytes(guts.ChainingValue(n)))
	t.size += int64(len(b))
}

// sum returns the blob's root hash and leaf hashes.
func (t *tree) sum() (record.Ref, []leaf) {
	if len(t.leaves) == 1 {
		return t.first, []leaf{leaf(t.first)}
	}
	return root(t.leaves), t.leaves
}

// A leaf is the BLAKE3 chaining value of one group. For a single-group blob, which has no chaining value, it is the
// root hash.
type leaf [32]byte

// groupsOf returns the number of groups in a blob of the given size.
func groupsOf(size int64) int64 { return max(1, (size+groupBytes-1)/groupBytes) }

// groupSize returns the length in bytes of group i in a blob of the given size.
func groupSize(size, i int64) int { return int(min(groupBytes, size-i*groupBytes)) }

// checkGroup reports whether b is group i of a blob with these leaves.
func checkGroup(leaves []leaf, i int64, b []byte) bool { return leaves[i] == leafOf(len(leaves), i, b) }

// leafOf returns the leaf hash of b, which is group i of a blob with n groups.
func leafOf(n int, i int64, b []byte) leaf {
	if n == 1 {
		return leaf(Sum(b))
	}
	return leafBytes(guts.ChainingValue(subtree(b, uint64(i)*groupBytes/guts.ChunkSize)))
}

// root computes a blob's root hash from its leaf hashes.
func root(leaves []leaf) record.Ref {
	if len(leaves) == 1 {
		return record.Ref(leaves[0])
	}
	k := split(len(leaves))
	return rootOf(guts.ParentNode(chainingValue(leaves[:k]), chainingValue(leaves[k:]), &guts.IV, 0))
}

func rootOf(n guts.Node) record.Ref {
	n.Flags |= guts.FlagRoot
	words := guts.WordsToBytes(guts.CompressNode(n))
	return record.Ref(words[:32])
}

func chainingValue(leaves []leaf) [8]uint32 {
	if len(leaves) == 1 {
		return leafWords(leaves[0])
	}
	k := split(len(leaves))
	return guts.ChainingValue(guts.ParentNode(chainingValue(leaves[:k]), chainingValue(leaves[k:]), &guts.IV, 0))
}

// split returns the largest power of two below n, which is the size of the left subtree in BLAKE3.
func split(n int) int { return 1 << (bits.Len(uint(n-1)) - 1) }

const simdBytes = guts.MaxSIMD * guts.ChunkSize

// subtree returns the BLAKE3 tree node for b, which starts at the given chunk index of its blob. The blake3 package's
// Sum256 is several times slower at these sizes.
func subtree(b []byte, chunk uint64) guts.Node {
	if len(b) <= simdBytes {
		return guts.CompressSlice(b, &guts.IV, chunk, 0)
	}
	k := split((len(b)+guts.ChunkSize-1)/guts.ChunkSize) * guts.ChunkSize
	left := guts.ChainingValue(subtree(b[:k], chunk))
	right := guts.ChainingValue(subtree(b[k:], chunk+uint64(k/guts.ChunkSize)))
	return guts.ParentNode(left, right, &guts.IV, 0)
}

func leafBytes(w [8]uint32) leaf {
	var b leaf
	for i, x := range w {
		b[4*i], b[4*i+1], b[4*i+2], b[4*i+3] = byte(x), byte(x>>8), byte(x>>16), byte(x>>24)
	}
	return b
}

func leafWords(b leaf) (w [8]uint32) {
	for i := range w {
		w[i] = uint32(b[4*i]) | uint32(b[4*i+1])<<8 | uint32(b[4*i+2])<<16 | uint32(b[4*i+3])<<24
	}
	return w
}
