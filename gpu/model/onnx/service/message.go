package service

import (
	"encoding/binary"
	"io"
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

const (
	wordBytes          = contract.WordBytes
	messageHeaderBytes = 5 * wordBytes
	// maxCommands and maxOperands bound the memory of a parsed message, which is more than the message's own size.
	maxCommands = 1 << 19
	maxOperands = 1 << 21
)

// A Message holds commands and their data. A *guest.Call is one.
type Message interface {
	io.ReaderAt
	Size() int64
	// CopyToDevice copies size bytes of the message, starting at from, to a buffer.
	CopyToDevice(b kernel.Buffer, offset uint64, from, size int64) error
}

// A command has the fields that its operation uses. Its slices share memory with the message's commands.
type command struct {
	operation uint64
	id        uint64 // of a graph or a tensor
	flag      bool   // a load is frozen, or a new tensor is zeroed
	text      []byte // a model, the name of a weight, or the tables of codes

	elementType onnx.DataType
	shape       []int
	first       int   // the element at which a read or a write starts
	from, size  int64 // the bytes of a write in the message

	codes, plane int // the number of codes to expand, and how many in a row share a table

	inputs  []onnx.Argument
	tensors []uint64 // the outputs of a run, or the tensors to free
}

// changesTensors reports whether the command loads, creates, writes or computes tensors. The journal counts only those
// commands, because they are the same in any two processes that run one script.
func (c *command) changesTensors() bool {
	switch c.operation {
	case contract.CommandLoad, contract.CommandCreate, contract.CommandWrite, contract.CommandExpand,
		contract.CommandRun:
		return true
	}
	return false
}

// A parser reads the commands of one message. It reports errors through package abort.
type parser struct {
	rest     []byte
	operands int
	data     int64 // the position in the message of the next write's elements
	size     int64 // of the message
}

// parse checks the form of a whole message, so that a malformed one has no effect.
func parse(m Message) (header contract.MessageHeader, commands []command) {
	p := &parser{rest: readPart(m, 0, messageHeaderBytes), size: m.Size()}
	header.Magic = [wordBytes]byte(p.bytes(wordBytes))
	header.CommandBytes = p.word()
	header.Request = p.word()
	header.Checksum = p.word()
	header.EndsRequest = p.word()
	if string(header.Magic[:]) != contract.MessageMagic {
		abort.Errorf("the message does not start with %s; use the Python package of this release", contract.MessageMagic)
	}
	if header.CommandBytes > contract.MaxCommandBytes {
		abort.Errorf("the commands of a message exceed %d MiB", contract.MaxCommandBytes>>20)
	}
	p.rest = readPart(m, messageHeaderBytes, int64(header.CommandBytes))
	p.data = messageHeaderBytes + int64(header.CommandBytes)
	for len(p.rest) > 0 {
		if len(commands) == maxCommands {
			abort.Errorf("a message has more than %d commands", maxCommands)
		}
		commands = append(commands, p.command())
	}
	if p.data != p.size {
		abort.Errorf("%d bytes of the message belong to no command", p.size-p.data)
	}
	return header, commands
}

func readPart(m Message, from, size int64) []byte {
	if size > m.Size()-from {
		abort.Errorf("the message is truncated")
	}
	part := make([]byte, size)
	if size > 0 {
		abort.On(proto.ReadAt(m, part, from))
	}
	return part
}

// command reads one command with its operands.
func (p *parser) command() command {
	c := command{operation: p.word()}
	switch c.operation {
	case contract.CommandDefine:
		c.id = p.word()
		c.text = p.text()
	case contract.CommandForget:
		c.id = p.word()
	case contract.CommandLoad:
		c.id = p.word()
		c.flag = p.word() != 0
		c.text = p.text()
	case contract.CommandCreate:
		c.id = p.word()
		c.flag = p.word() != 0
		c.elementType, c.shape = p.form()
	case contract.CommandWrite:
		p.write(&c)
	case contract.CommandExpand:
		p.expand(&c)
	case contract.CommandRun:
		p.run(&c)
	case contract.CommandRead:
		c.id = p.word()
		c.first = p.number(math.MaxInt32)
	case contract.CommandFree:
		c.tensors = p.ids()
	case contract.CommandDiscard:
	default:
		abort.Errorf("unknown command %d", c.operation)
	}
	return c
}

func (p *parser) write(c *command) {
	c.id = p.word()
	c.first = p.number(math.MaxInt32)
	c.from = p.data
	c.size = int64(p.number(uint64(p.size - p.data)))
	p.data += c.size
}

func (p *parser) expand(c *command) {
	c.id = p.word()
	c.first = p.number(math.MaxInt32)
	c.codes = p.number(math.MaxInt32)
	c.plane = p.number(math.MaxInt32)
	c.text = p.text()
	c.from = p.data
	c.size = (int64(c.codes) + 3) / 4 * 4
	if c.size > p.size-p.data {
		abort.Errorf("the message is truncated")
	}
	p.data += c.size
}

// run reads the operands of a command that runs a graph: the graph's number, the IDs of its inputs and outputs, and the
// inputs whose elements are in the message itself.
func (p *parser) run(c *command) {
	c.id = p.word()
	c.inputs = make([]onnx.Argument, p.count())
	for i := range c.inputs {
		c.inputs[i].ID = p.word()
	}
	c.tensors = p.ids()
	for range p.number(uint64(len(c.inputs))) {
		position := p.number(uint64(len(c.inputs) - 1))
		t := &onnx.Tensor{}
		t.Type, t.Shape = p.form()
		t.Data = p.bytes(array.Count(t.Shape) * t.Type.Size())
		c.inputs[position].Host = t
	}
}

func (p *parser) word() uint64 {
	if len(p.rest) < wordBytes {
		abort.Errorf("a command is truncated")
	}
	x := binary.LittleEndian.Uint64(p.rest)
	p.rest = p.rest[wordBytes:]
	return x
}

func (p *parser) number(most uint64) int {
	x := p.word()
	if x > most {
		abort.Errorf("a command has the number %d where at most %d is valid", x, most)
	}
	return int(x)
}

// count reads the length of a list of words.
func (p *parser) count() int {
	n := p.number(uint64(len(p.rest) / wordBytes))
	p.operands += n
	if p.operands > maxOperands {
		abort.Errorf("the commands of a message name more than %d tensors and axes", maxOperands)
	}
	return n
}

func (p *parser) ids() []uint64 {
	ids := make([]uint64, p.count())
	for i := range ids {
		ids[i] = p.word()
	}
	return ids
}

func (p *parser) bytes(size int) []byte {
	if padded(size) > len(p.rest) {
		abort.Errorf("a command is truncated")
	}
	b := p.rest[:size:size]
	p.rest = p.rest[padded(size):]
	return b
}

func (p *parser) text() []byte { return p.bytes(p.number(uint64(len(p.rest)))) }

// form reads an element type and a shape.
func (p *parser) form() (onnx.DataType, []int) {
	t := onnx.DataType(p.number(math.MaxInt32))
	if t.Size() == 0 || t.IsFloat() && t != onnx.Float32 {
		abort.Errorf("%v tensors are not supported", t)
	}
	shape := make([]int, p.count())
	for i := range shape {
		shape[i] = p.number(math.MaxInt32)
	}
	array.Count(shape) // It aborts if the shape is too large.
	return t, shape
}

func padded(size int) int { return (size + wordBytes - 1) / wordBytes * wordBytes }

func appendWords(b []byte, words ...uint64) []byte {
	for _, x := range words {
		b = binary.LittleEndian.AppendUint64(b, x)
	}
	return b
}

// appendShape appends the length of each axis.
func appendShape(b []byte, shape []int) []byte {
	for _, size := range shape {
		b = appendWords(b, uint64(size))
	}
	return b
}

func appendPadded(b, data []byte) []byte {
	return append(append(b, data...), make([]byte, padded(len(data))-len(data))...)
}
