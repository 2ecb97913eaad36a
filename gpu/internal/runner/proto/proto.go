// Package proto decodes ONNX files.
//
// The file is untrusted. Decoding takes time in proportion to its size and a bounded amount of memory, and it leaves
// large tensors in the file.
package proto

import (
	"encoding/binary"
	"io"
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/contract"
)

// A Model is a ModelProto.
type Model struct {
	Opset    int            // version of the default operator set
	Versions map[string]int // of the operator sets in contract.Domains
	Graph    *Graph
	External []*Tensor // tensors of all graphs whose data is in other files
}

// A Graph is a GraphProto.
type Graph struct {
	Nodes           []*Node
	Initializers    []*Tensor
	Inputs, Outputs []ValueInfo
}

// A Node is a NodeProto. An empty name among its inputs or outputs marks an omitted optional one.
type Node struct {
	Name            string
	Op              string // with the domain and a dot in front, unless it is the default domain
	Inputs, Outputs []string
	Attributes      []Attribute
}

// An Attribute is an AttributeProto. A single number or string is a list of one.
type Attribute struct {
	Name    string
	Ints    []int
	Floats  []float32
	Strings []string
	Tensor  *Tensor
	Graph   *Graph
}

// A ValueInfo declares an input or an output.
type ValueInfo struct {
	Name  string
	Type  array.Type // zero if the value is not declared as a tensor
	Shape []Dim      // nil if the rank is unknown
}

// A Dim is a declared dimension.
type Dim struct {
	Size int    // -1 if the dimension is dynamic
	Name string // symbolic name of a dynamic dimension, if it has one
}

func newReader(file io.ReaderAt, size int64) (*reader, field) {
	return &reader{file: file, size: size, window: make([]byte, 0, windowBytes)}, field{wire: wireBytes, to: size}
}

// A decoder collects the external tensors while it decodes a model.
type decoder struct {
	*reader
	external []*Tensor
}

// ReadModel decodes a model file.
func ReadModel(file io.ReaderAt, size int64) (*Model, error) {
	r, all := newReader(file, size)
	d, m := &decoder{reader: r}, &Model{Versions: map[string]int{}}
	err := abort.Catch(func() {
		d.message(all, func(f field) {
			switch f.number {
			case 7:
				m.Graph = d.graph(f)
			case 8:
				d.opset(f, m)
			}
		})
		if m.Graph == nil || m.Opset == 0 {
			abort.Errorf("truncated or not ONNX: the graph or its operator set version is missing")
		}
	})
	m.External = d.external
	return m, err
}

func isDefault(domain string) bool { return domain == "" || domain == "ai.onnx" }

// opset records the version in an OperatorSetIdProto, unless it is for a domain whose version the runner ignores.
func (d *decoder) opset(f field, m *Model) {
	domain, version := "", 0
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			domain = d.string(f)
		case 2:
			version = d.int(f)
		}
	})
	switch {
	case isDefault(domain):
		m.Opset = max(m.Opset, version)
	case slices.Contains(contract.Domains(), domain):
		m.Versions[domain] = max(m.Versions[domain], version)
	}
}

func (d *decoder) graph(f field) *Graph {
	g := &Graph{}
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			g.Nodes = append(g.Nodes, d.node(f))
		case 5:
			g.Initializers = append(g.Initializers, d.tensor(f))
		case 11:
			g.Inputs = append(g.Inputs, d.valueInfo(f))
		case 12:
			g.Outputs = append(g.Outputs, d.valueInfo(f))
		case 15:
			abort.Errorf("sparse initializers are not supported")
		}
	})
	return g
}

func (d *decoder) node(f field) *Node {
	n, domain := &Node{}, ""
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			n.Inputs = append(n.Inputs, d.string(f))
		case 2:
			n.Outputs = append(n.Outputs, d.string(f))
		case 3:
			n.Name = d.string(f)
		case 4:
			n.Op = d.string(f)
		case 5:
			n.Attributes = append(n.Attributes, d.attribute(f))
		case 7:
			domain = d.string(f)
		}
	})
	if !isDefault(domain) {
		n.Op = domain + "." + n.Op
	}
	return n
}

func (d *decoder) attribute(f field) (a Attribute) {
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			a.Name = d.string(f)
		case 2, 7:
			for b := d.payload(f); len(b) >= 4; b = b[4:] {
				a.Floats = append(a.Floats, math.Float32frombits(binary.LittleEndian.Uint32(b)))
			}
		case 3, 8:
			a.Ints = d.ints(a.Ints, f)
		case 4, 9:
			a.Strings = append(a.Strings, d.string(f))
		case 5:
			a.Tensor = d.tensor(f)
		case 6:
			a.Graph = d.graph(f)
		}
	})
	return a
}

func (d *decoder) valueInfo(f field) (v ValueInfo) {
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			v.Name = d.string(f)
		case 2:
			d.message(f, func(f field) {
				if f.number == 1 {
					d.tensorType(f, &v)
				}
			})
		}
	})
	return v
}

func (d *decoder) tensorType(f field, v *ValueInfo) {
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			v.Type = array.Type(d.int(f))
		case 2:
			v.Shape = []Dim{}
			d.message(f, func(f field) {
				if f.number == 1 {
					v.Shape = append(v.Shape, d.dim(f))
				}
			})
		}
	})
}

func (d *decoder) dim(f field) Dim {
	dim := Dim{Size: -1}
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			dim.Size = max(d.int(f), -1)
		case 2:
			dim.Name = d.string(f)
		}
	})
	return dim
}
