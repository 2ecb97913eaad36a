package lora

import (
	"fmt"
	"strings"
)

// A Layout says how a GGUF model orders the inputs or outputs of some projections differently from transformers. The
// zero value means that there is no difference.
type Layout struct {
	// InterleavedHead is the size of an attention head if RoPE pairs adjacent elements, as in GGUF's llama
	// architecture. The models of transformers always pair the halves of a head.
	InterleavedHead int
	// KeyHeads and ValueHeads count the heads of linear attention, and LinearHead is their size. In GGUF, value head h
	// belongs to key head h mod KeyHeads, whereas transformers keeps the value heads of one key head together.
	KeyHeads, ValueHeads, LinearHead int
}

// peftOrder returns where peft has each of the n rows of a factor B, or each of the n columns of a factor A. It returns
// nil if the order is the same.
func (l Layout) peftOrder(projection string, isB bool, n int) ([]int, error) {
	values := l.ValueHeads * l.LinearHead
	switch {
	case l.InterleavedHead > 0 && isB && (projection == "attn_q" || projection == "attn_k"):
		return l.ropeOrder(n)
	case values == 0:
	case isB && projection == "attn_qkv":
		return l.valueHeadOrder(n, 2*l.KeyHeads*l.LinearHead, l.LinearHead)
	case isB && projection == "attn_gate", !isB && projection == "ssm_out":
		return l.valueHeadOrder(n, 0, l.LinearHead)
	case isB && (projection == "ssm_alpha" || projection == "ssm_beta"):
		return l.valueHeadOrder(n, 0, 1)
	}
	return nil, nil
}

// ropeOrder returns where peft has each of the n rows of a query or key projection. GGUF interleaves the two halves of
// each head, so that RoPE pairs adjacent elements.
func (l Layout) ropeOrder(n int) ([]int, error) {
	head := l.InterleavedHead
	if n%head != 0 {
		return nil, fmt.Errorf("its %d rows do not fit this model's heads of size %d", n, head)
	}
	order := make([]int, n)
	for row := range order {
		i := row % head
		order[row] = row - i + i%2*(head/2) + i/2
	}
	return order, nil
}

// valueHeadOrder is for elements of which the first ones stay, and the rest are value heads of the given width.
func (l Layout) valueHeadOrder(n, staying, width int) ([]int, error) {
	if n != staying+l.ValueHeads*width {
		return nil, fmt.Errorf("its size of %d does not fit this model's %d value heads", n, l.ValueHeads)
	}
	order := make([]int, n)
	for i := range order {
		order[i] = i
		if i >= staying {
			head := (i - staying) / width
			inPEFT := head%l.KeyHeads*(l.ValueHeads/l.KeyHeads) + head/l.KeyHeads
			order[i] += (inPEFT - head) * width
		}
	}
	return order, nil
}

// eachElement calls move with the index that each element of a factor has here, and with its index in peft.
func (l Layout) eachElement(name string, rows, columns int, move func(own, peft int)) error {
	isB, n := strings.HasSuffix(name, ".lora_b"), columns
	if isB {
		n = rows
	}
	order, err := l.peftOrder(tensorName.FindStringSubmatch(name)[2], isB, n)
	if err != nil {
		return err
	}
	for i := range rows * columns {
		row, column := i/columns, i%columns
		if order != nil && isB {
			row = order[row]
		} else if order != nil {
			column = order[column]
		}
		move(i, row*columns+column)
	}
	return nil
}
