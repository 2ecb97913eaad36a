package wasmbin

// A Listing is a decoded module, from which a linker can copy functions and data. It refers to the module's bytes, and
// is not safe for concurrent use.
type Listing struct {
	// Types is the content of the type section.
	Types []byte
	// Functions holds the imported functions and then the module's own, so that a call's index selects its callee.
	Functions []ListedFunction
	// Exports holds the index of each exported function.
	Exports map[string]uint32
	// Segments holds the active data segments whose addresses are constants.
	Segments []Segment

	scan *scan
}

// A ListedFunction describes a function of a Listing.
type ListedFunction struct {
	Name   string  // the name from the name section, or else that of the import, or empty
	Type   uint32  // index in the type section
	Params int     // number of parameters
	Import *Import // nil for a function that the module defines
}

// A Segment is a data segment. Its Name is empty unless the name section has one.
type Segment struct {
	Name    string
	Address uint32
	Data    []byte
}

// An Instruction is one instruction of a function's body.
type Instruction struct {
	// Opcode has the prefix of a prefixed instruction in its second byte.
	Opcode uint32
	// Operand is the first index, the depth of a branch, the value of an i32.const, or the offset of a load or a store.
	Operand uint32
	// Address counts from the start of the code section's contents, as in DWARF.
	Address int
	Bytes   []byte
}

// List validates and decodes a module, whatever it imports.
func List(b []byte) (*Listing, error) {
	s := &scan{info: &scanInfo{start: -1}}
	anyImport := func(_, _ string, _, _ []byte) bool { return true }
	if err := s.run(b, Rules{MayImport: anyImport}); err != nil {
		return nil, err
	}
	types := s.info.sections[TypeSection]
	l := &Listing{Types: b[types.at:types.end], Exports: map[string]uint32{}, scan: s}
	functionNames, segmentNames := l.names()
	for i, t := range s.funcs {
		f := ListedFunction{Name: functionNames[uint32(i)], Type: t, Params: int(s.types[t].params)}
		if i < len(s.mod.Imports) {
			f.Import = &s.mod.Imports[i]
			if f.Name == "" {
				f.Name = f.Import.Name
			}
		}
		l.Functions = append(l.Functions, f)
	}
	l.readExports()
	l.readSegments(segmentNames)
	return l, nil
}

// seek makes the scan read a range of the module again.
func (s *scan) seek(r byteRange) { s.at, s.end = r.at, r.end }

// reopenSection moves the scan to the first entry of a section, and returns the number of its entries.
func (s *scan) reopenSection(id int) uint32 {
	s.seek(s.info.sections[id])
	if s.left() == 0 {
		return 0
	}
	return s.u32()
}

func (l *Listing) readExports() {
	s := l.scan
	for range s.reopenSection(ExportSection) {
		name := s.name("export")
		kind := Kind(s.u8())
		index := s.u32()
		if kind == Function {
			l.Exports[name] = index
		}
	}
}

// readSegments fills l.Segments from the data section, and gives each segment its name from the name section.
func (l *Listing) readSegments(names map[uint32]string) {
	const DataSection, passive, withMemory = 11, 1, 2
	s := l.scan
	for i := range s.reopenSection(DataSection) {
		var address instr
		kind := s.u32()
		if kind == withMemory {
			s.u32()
		}
		if kind != passive {
			address = s.instr()
			s.u8() // This is the expression's end.
		}
		data := s.bytes(s.u32(), "data segment")
		if address.code == opI32Const {
			l.Segments = append(l.Segments, Segment{Name: names[i], Address: address.x, Data: data})
		}
	}
}

// names reads the name section. It stops at the first error, because a valid module can have a malformed one.
func (l *Listing) names() (functions, segments map[uint32]string) {
	const functionNames, segmentNames = 1, 9
	found := map[byte]map[uint32]string{functionNames: {}, segmentNames: {}}
	for _, custom := range l.scan.info.customs {
		r := reader{b: l.scan.b, at: custom.at, end: custom.end}
		if string(r.bytes(r.u32(), "name")) != "name" {
			continue
		}
		for r.err == nil && r.left() > 0 {
			names := found[r.u8()]
			body := r.bytes(r.u32(), "subsection")
			if names != nil {
				readNames(body, names)
			}
		}
	}
	return found[functionNames], found[segmentNames]
}

func readNames(subsection []byte, names map[uint32]string) {
	r := reader{b: subsection, end: len(subsection)}
	for n := r.u32(); n > 0 && r.err == nil; n-- {
		index := r.u32()
		name := r.bytes(r.u32(), "name")
		if r.err == nil {
			names[index] = string(name)
		}
	}
}

// Body returns the declarations of locals and the instructions of a function that the module defines.
func (l *Listing) Body(function uint32) (locals []byte, code []Instruction) {
	s := l.scan
	body := s.info.functions[int(function)-len(s.mod.Imports)].byteRange
	s.seek(body)
	s.used, s.total = [costs]int{}, [costs]int{}
	s.localGroups(l.Functions[function].Params)
	locals = s.b[body.at:s.at]
	s.frames = append(s.frames[:0], frame{})
	for s.err == nil && len(s.frames) > 0 {
		in := s.instr()
		listed := Instruction{
			Opcode: in.code, Operand: in.x, Address: in.at - s.info.sections[CodeSection].at, Bytes: s.b[in.at:s.at],
		}
		switch {
		case in.code == opBlock || in.code == opLoop || in.code == opIf:
			s.frames = append(s.frames, frame{})
		case in.code == opEnd:
			s.frames = s.frames[:len(s.frames)-1]
		case in.imm == memarg && in.code < opMisc:
			immediates := reader{b: s.b, at: in.at + 1, end: s.at}
			immediates.u32() // This is the alignment.
			listed.Operand = immediates.u32()
		}
		code = append(code, listed)
	}
	return locals, code
}
