package transformer

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// PassTokens is enough rows for the matmuls to fill a large GPU. A pass has more only if one sequence is longer, or one
// pair of a preference.
const PassTokens = tensor.FullRows

// A pass is a micro-batch: sequences whose tokens go through the network together, as consecutive rows without padding.
// Its tensors are columns in Network.indices.
type pass struct {
	number  int // position in the step, and of the pass's loss in Network.losses
	tokens  tensor.Tensor
	lengths []int // of its sequences
	buckets []tensor.Bucket
	// The scored rows are those that count towards the loss.
	scoredRows, targets tensor.Tensor
	pairs               tensor.Pairs
}

// indicesPerToken bounds the size of Network.indices. A pass has three lists, or five with pairs. Its buckets have
// three, of which two include the padding.
func (n *Network) indicesPerToken() int {
	if n.beta > 0 {
		return 8
	}
	return 6
}

// capacity returns the most slots that the buckets of a pass can have.
func (n *Network) capacity() int {
	if n.lora.Rank == 0 {
		return n.length
	}
	return int(min(int64(n.batch)*int64(n.length), int64(max(n.groupSize()*n.length, PassTokens))))
}

// groupSize returns the number of consecutive sequences of a batch that must be in the same pass.
func (n *Network) groupSize() int {
	if n.beta > 0 {
		return 2
	}
	return 1
}

// load divides a batch into passes and writes them to the device. It also returns the number of tokens or pairs over
// which the loss is averaged.
func (n *Network) load(batch []Sequence) (passes []pass, count int, err error) {
	if err := cmp.Or(n.checkKernels(), n.checkBatch(batch)); err != nil {
		return nil, 0, err
	}
	lists := indexLists{n.indices, n.indexData[:0]}
	if n.beta > 0 {
		passes, count = n.addPreferences(&lists, batch), len(batch)/2
	} else {
		for number, buckets := range n.divide(batch) {
			passes = append(passes, lists.addPass(number, buckets))
		}
		for _, s := range batch {
			count += s.Targets()
		}
	}
	n.indexData = lists.data
	return passes, max(count, 1), n.dev.Write(n.indices, 0, lists.data)
}

func (n *Network) checkBatch(batch []Sequence) error {
	if len(batch) == 0 || len(batch) > n.batch {
		return fmt.Errorf("the batch has %d sequences, want 1 to %d", len(batch), n.batch)
	}
	if len(batch)%n.groupSize() != 0 {
		return fmt.Errorf("the batch has %d sequences, want pairs of a chosen and a rejected one", len(batch))
	}
	for _, s := range batch {
		if len(s.Tokens) == 0 || len(s.Tokens) > n.length || len(s.Next) != len(s.Tokens) {
			return fmt.Errorf("a sequence has %d tokens and %d targets, want 1 to %d of each",
				len(s.Tokens), len(s.Next), n.length)
		}
	}
	return nil
}

// divide returns the sequences of each bucket of each pass. The division depends only on the lengths, and never on the
// device, because it determines the order in which gradients are added.
func (n *Network) divide(batch []Sequence) (passes [][][]Sequence) {
	if n.lora.Rank == 0 { // A DataParallelGroup of any size must add the same terms in the same order.
		for i := range batch {
			passes = append(passes, [][]Sequence{batch[i : i+1]})
		}
		return passes
	}
	batch = slices.Clone(batch)
	slices.SortStableFunc(batch, func(a, b Sequence) int { return cmp.Compare(len(b.Tokens), len(a.Tokens)) })
	for free := 0; len(batch) > 0; {
		length, count := len(batch[0].Tokens), 1
		if length > free {
			passes, free = append(passes, nil), n.capacity()
		}
		for count < len(batch) && (count+1)*length <= free && fitsBucket(batch[count], length) {
			count++
		}
		passes[len(passes)-1] = append(passes[len(passes)-1], batch[:count])
		batch, free = batch[count:], free-count*length
	}
	return passes
}

// fitsBucket reports whether a sequence may join a bucket of the given length. Padding costs attention, so it is
// limited to an eighth.
func fitsBucket(s Sequence, length int) bool {
	return len(s.Tokens) <= length && len(s.Tokens) >= length-length/8
}

// indexLists collects the contents of Network.indices, so that a step needs one upload.
type indexLists struct {
	buffer kernel.Buffer
	data   []byte
}

// add appends a list to the upload, and returns the int32 column that will hold it on the device.
func (l *indexLists) add(list []int32) tensor.Tensor {
	column := tensor.New(l.buffer, len(list), 1).As(kernel.I32)
	column.Offset = uint64(len(l.data))
	for _, v := range list {
		l.data = binary.LittleEndian.AppendUint32(l.data, uint32(v))
	}
	return column
}

// addFloats appends a list of results of floatBits to the upload, and returns the float32 column that will hold it on
// the device.
func (l *indexLists) addFloats(list []int32) tensor.Tensor { return l.add(list).As(kernel.F32) }

func floatBits(v float64) int32 { return int32(math.Float32bits(float32(v))) }

func (l *indexLists) addPass(number int, buckets [][]Sequence) pass {
	p := pass{number: number}
	var tokens, scoredRows, targets []int32
	for _, sequences := range buckets {
		p.buckets = append(p.buckets, l.addBucket(sequences, len(tokens)))
		for _, s := range sequences {
			for i, next := range s.Next {
				if next >= 0 {
					scoredRows = append(scoredRows, int32(len(tokens)+i))
					targets = append(targets, next)
				}
			}
			tokens = append(tokens, s.Tokens...)
			p.lengths = append(p.lengths, len(s.Tokens))
		}
	}
	if len(targets) == 0 { // A command needs at least one row.
		scoredRows, targets = []int32{0}, []int32{-1}
	}
	p.tokens, p.scoredRows, p.targets = l.add(tokens), l.add(scoredRows), l.add(targets)
	return p
}

// addBucket returns the bucket for sequences whose tokens are consecutive rows from firstRow on, and appends its index
// lists to the upload. The first sequence must be the longest.
func (l *indexLists) addBucket(sequences []Sequence, firstRow int) tensor.Bucket {
	b := tensor.Bucket{Sequences: len(sequences), Length: len(sequences[0].Tokens), FirstRow: firstRow}
	slotRows := slices.Repeat([]int32{int32(firstRow)}, b.Slots())
	filled, rowSlots := make([]int32, b.Slots()), make([]int32, 0, b.Slots())
	for i, s := range sequences {
		for token := range s.Tokens {
			slot := token*b.Sequences + i
			slotRows[slot], filled[slot] = int32(firstRow+len(rowSlots)), floatBits(1)
			rowSlots = append(rowSlots, int32(slot))
		}
	}
	b.Rows = len(rowSlots)
	b.SlotRows, b.RowSlots, b.Filled = l.add(slotRows), l.add(rowSlots), l.addFloats(filled)
	return b
}
