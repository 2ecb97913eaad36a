package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
)

// resizedAttribute lets one graph serve inputs of many lengths. A node that has it takes a vector of sizes as its last
// input. The attribute holds triples: the position of another attribute, an index into that one's integers, and an
// index into the vector, whose element replaces that integer.
const resizedAttribute = "resized"

// withSizes returns the call with the sizes of the current run in its attributes.
func (c *call) withSizes() *call {
	triples := c.ints(resizedAttribute)
	if len(triples) == 0 {
		return c
	}
	last := len(c.inputs) - 1
	if last < 0 || len(triples)%3 != 0 {
		abort.Errorf("attribute %s needs triples, and an input with sizes", resizedAttribute)
	}
	sizes := c.Ints(c.in(last))
	attributes := slices.Clone(c.Attributes)
	for triple := range slices.Chunk(triples, 3) {
		position, element, size := triple[0], triple[1], triple[2]
		if !isIndex(attributes, position) || !isIndex(attributes[position].Ints, element) || !isIndex(sizes, size) {
			abort.Errorf("attribute %s has the invalid triple %v", resizedAttribute, triple)
		}
		attributes[position].Ints = with(attributes[position].Ints, element, sizes[size])
	}
	return c.withAttributes(c.inputs[:last], attributes...)
}

func isIndex[T any](list []T, i int) bool { return i >= 0 && i < len(list) }
