package kernel

import "fmt"

// A footprint is the memory and computation that a command needs. The kernel's shape function fills it in.
type footprint struct {
	ops   [4]extent // Dst, A, B, C
	flop  uint64
	moved uint64 // bytes of memory traffic; zero means the total size of ops

	readOnly func(Buffer) bool // reports whether a buffer is read-only; may be nil
}

// An extent describes the size, type and access mode that an operand must have. A size of zero means that the operand
// is unused.
type extent struct {
	words   uint64
	typ     DType
	writes  bool
	lacking uint8 // bytes of the last word
}

func (n *extent) bytes() uint64 { return mul(4, n.words) - uint64(n.lacking) }

func reads(words uint64) extent  { return extent{words: words} }
func writes(words uint64) extent { return extent{words: words, writes: true} }

// elements returns the number of 4-byte words that n elements of type t occupy, rounded up.
func elements(n uint64, t DType) uint64 { return add(mul(n, u(uint32(t.bytes()))), 3) / 4 }

// as returns a copy of the extent with element type t. The default type is F32.
func (n extent) as(t DType) extent { n.typ = t; return n }

// when returns the extent unchanged if the argument is true, and an empty extent otherwise. It is used for optional
// operands.
func (n extent) when(used bool) extent {
	if !used {
		return extent{}
	}
	return n
}

var operandName = [...]string{"Dst", "A", "B", "C"}

// Check validates c against its entry in Specs, checks that every operand lies within its buffer and returns the
// command's cost. The size callback returns a buffer's length in bytes, or zero for a handle that the caller does not
// own. Backends only receive commands that passed these checks.
func Check(c *Command, size func(Buffer) uint64) (Cost, error) {
	return new(footprint).check(c, size)
}

func (f *footprint) check(c *Command, size func(Buffer) uint64) (Cost, error) {
	spec := Find(c.Op)
	if spec == nil {
		return Cost{}, fmt.Errorf("%w: no kernel has number %d", ErrCommand, c.Op)
	}
	if c.Stream != 0 {
		return Cost{}, invalidf(spec, "stream %d: there is only stream 0", c.Stream)
	}
	if err := spec.checkFields(c); err != nil {
		return Cost{}, err
	}
	*f = footprint{readOnly: f.readOnly}
	if err := spec.shape(c, f); err != "" {
		return Cost{}, invalidf(spec, "%s", err)
	}
	if err := f.checkBounds(spec, c, size); err != nil {
		return Cost{}, err
	}
	if err := f.checkOverlap(spec, c); err != nil {
		return Cost{}, err
	}
	return f.cost(), nil
}

// A Checker validates command lists for one session. It does not allocate for valid lists.
type Checker struct {
	// Size returns a buffer's length in bytes, zero for a handle the session does not own.
	Size func(Buffer) uint64
	// Fixed reports whether a buffer is read-only. Nil means that all buffers are writable.
	Fixed func(Buffer) bool

	footprint footprint
}

// List validates a command list. It returns the total cost, and the time in picoseconds that the list would take on
// the reference GPU. The time of each command is its compute time or its memory time, whichever is longer. List
// rejects a list that is empty or exceeds MaxCommands, MaxFLOP or MaxBytes.
func (k *Checker) List(cmds []Command, ref Reference) (total Cost, picos uint64, err error) {
	if len(cmds) == 0 || len(cmds) > MaxCommands {
		return Cost{}, 0, fmt.Errorf("%w: a list has 1 to %d commands, not %d", ErrCommand, MaxCommands, len(cmds))
	}
	f := &k.footprint
	f.readOnly = k.Fixed
	var last, counted Cost
	var each, rate uint64
	for i := range cmds {
		cost, err := f.check(&cmds[i], k.Size)
		if err == nil && endsCall(cmds, i) {
			err = k.checkCall(cmds[:i+1])
		}
		if err != nil {
			return Cost{}, 0, fmt.Errorf("command %d: %w", i, err)
		}
		// The divisions are slow, and the commands for the sequences of a batch mostly cost the same.
		if r := ref.For(&cmds[i]); cost != last || r.FLOPS != rate {
			last, rate, each = cost, r.FLOPS, r.Picoseconds(cost)
		}
		total, picos = total.Add(cost), add(picos, each)
		counted = counted.Add(cost.InList(cmds[i].Op))
	}
	if counted.FLOP > MaxFLOP || counted.Bytes > MaxBytes {
		return Cost{}, 0, fmt.Errorf("%w: one list may cost %d FLOP and %d bytes, not %d and %d: submit it in parts",
			ErrCommand, uint64(MaxFLOP), uint64(MaxBytes), counted.FLOP, counted.Bytes)
	}
	return total, picos, nil
}

func invalidf(s *Spec, format string, args ...any) error {
	return fmt.Errorf("%w: %s: %s", ErrCommand, s.Name, fmt.Sprintf(format, args...))
}

// checkFields rejects required sizes that are zero. It also rejects nonzero values in fields that the kernel does not
// use, so that a later version can give those fields a meaning.
func (s *Spec) checkFields(c *Command) error {
	if c.Flags&^s.flags != 0 {
		return invalidf(s, "unknown flags %#x", c.Flags&^s.flags)
	}
	for i, v := range &[...]uint32{c.M, c.N, c.K, c.L} {
		switch use := s.dims[i]; {
		case use == '-' && v != 0:
			return invalidf(s, "%c is not used and must be 0", "MNKL"[i])
		case v == 0 && use != '-' && use != '?':
			return invalidf(s, "%c must not be 0", use)
		}
	}
	for i, v := range c.Params[s.params:] {
		if v != 0 {
			return invalidf(s, "Params[%d] is not used and must be 0", int(s.params)+i)
		}
	}
	return nil
}

// checkBounds checks each operand's type, alignment and range against its buffer.
func (f *footprint) checkBounds(s *Spec, c *Command, size func(Buffer) uint64) error {
	for i, o := range c.operands() {
		n, name := f.ops[i], operandName[i]
		if n.words == 0 {
			if *o != (Operand{}) {
				return invalidf(s, "%s is not used and must be zero", name)
			}
			continue
		}
		if o.Type != n.typ {
			return invalidf(s, "%s has type %d and must have %d", name, o.Type, n.typ)
		}
		if o.Offset%4 != 0 {
			return invalidf(s, "%s starts at byte %d, which is not a multiple of 4", name, o.Offset)
		}
		have, want := size(o.Buffer), n.bytes()
		if o.Buffer == 0 || o.Offset > have || have-o.Offset < want {
			return invalidf(s, "%s needs %d bytes at %d, buffer %d has %d", name, want, o.Offset, o.Buffer, have)
		}
		if n.writes && f.readOnly != nil && f.readOnly(o.Buffer) {
			return invalidf(s, "%s is written, and buffer %d holds an input, which is read only", name, o.Buffer)
		}
	}
	return nil
}

// checkOverlap rejects an output that overlaps another operand. In-place kernels may write to exactly the range that
// they read.
func (f *footprint) checkOverlap(s *Spec, c *Command) error {
	ops := c.operands()
	for i := range ops {
		w := &f.ops[i]
		if !w.writes {
			continue
		}
		for j := range ops {
			o := &f.ops[j]
			if i == j || o.words == 0 || ops[i].Buffer != ops[j].Buffer {
				continue
			}
			if s.inPlace && !o.writes && ops[i].Offset == ops[j].Offset && w.words == o.words {
				continue
			}
			if ops[i].Offset < ops[j].Offset+4*o.words && ops[j].Offset < ops[i].Offset+4*w.words {
				return invalidf(s, "%s overlaps %s", operandName[i], operandName[j])
			}
		}
	}
	return nil
}

func (f *footprint) cost() Cost {
	if f.moved != 0 {
		return Cost{f.flop, f.moved}
	}
	var words uint64
	for i := range f.ops {
		words = add(words, f.ops[i].words)
	}
	return Cost{f.flop, mul(4, words)}
}

func (c *Command) operands() [4]*Operand { return [4]*Operand{&c.Dst, &c.A, &c.B, &c.C} }

// Layout returns the size in bytes and the type that each of the operands Dst, A, B and C must have. The size is zero
// for an operand that c does not use, which includes an optional one that is zero in c. The sizes mean nothing unless
// c passes Check.
func (c *Command) Layout() (sizes [4]uint64, types [4]DType) {
	var f footprint
	if spec := Find(c.Op); spec != nil && spec.checkFields(c) == nil {
		spec.shape(c, &f)
	}
	for i, e := range f.ops {
		sizes[i], types[i] = e.bytes(), e.typ
	}
	return sizes, types
}
