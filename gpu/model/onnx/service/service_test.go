package service

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	gpu "idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

const (
	testQuota = 64 << 20
	weightLen = 1 << 15
)

type device struct{ *gpu.Session }

func (d device) Free(b kernel.Buffer) { _ = d.Session.Free(b) }

func fileOf(data []byte) onnx.File {
	return onnx.File{SectionReader: io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))}
}

func weightsModel(t testing.TB) *onnx.Model {
	t.Helper()
	weight := onnx.FromFloat32("w", []int{weightLen}, slices.Repeat([]float32{2}, weightLen))
	g := onnxtest.Graph{Weights: []onnx.Tensor{weight}, Outputs: onnxtest.Values(onnx.Float32, "w")}
	m, err := onnx.Load(fileOf(g.Model()), nil)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func newService(t testing.TB) *Service {
	t.Helper()
	session := gpu.New(cpu.New(0), 0).Session(testQuota, kernel.Reference{})
	t.Cleanup(func() { session.Close() })
	w, err := weightsModel(t).NewWorkspace(onnx.Target{Kernels: kernel.LatestVersion}, device{session})
	if err != nil {
		t.Fatal(err)
	}
	return New(w)
}

// A draft is a message that is being built. Its methods add commands.
type draft struct {
	commands, data    []byte
	request, checksum uint64
}

func (d draft) words(words ...uint64) draft {
	d.commands = appendWords(slices.Clone(d.commands), words...)
	return d
}

func (d draft) text(text []byte) draft {
	d = d.words(uint64(len(text)))
	d.commands = appendPadded(d.commands, text)
	return d
}

// defineAdd makes graph 1 the sum of two float32 tensors.
func (d draft) defineAdd() draft {
	g := onnxtest.Graph{Inputs: onnxtest.Values(onnx.Float32, "a", "b"), Code: "c = Add a b"}
	g.Outputs = onnxtest.Values(onnx.Float32, "c")
	return d.words(contract.CommandDefine, 1).text(g.Model())
}

func (d draft) add(a, b, sum uint64) draft {
	return d.words(contract.CommandRun, 1, 2, a, b, 1, sum, 0)
}

func (d draft) load(id uint64, isFrozen bool) draft {
	return d.words(contract.CommandLoad, id, wordOf(isFrozen)).text([]byte("w"))
}

func (d draft) write(id uint64, t onnx.Tensor) draft {
	d = d.words(contract.CommandCreate, id, 0, uint64(t.Type), 1, uint64(t.Shape[0]))
	d.data = slices.Concat(d.data, t.Data)
	return d.words(contract.CommandWrite, id, 0, uint64(len(t.Data)))
}

// expand has two tables, in which the code c stands for c and for 1000 + c.
func (d draft) expand(id, first, plane uint64, codes []byte) draft {
	tables := make([]float32, 2*contract.PaletteSize)
	for i := range tables {
		tables[i] = float32(i/contract.PaletteSize*1000 + i%contract.PaletteSize - 128)
	}
	d.data = slices.Concat(d.data, codes, make([]byte, -len(codes)&3))
	return d.words(contract.CommandExpand, id, first, uint64(len(codes)), plane).text(floats(tables...).Data)
}

func (d draft) read(id, first uint64) draft { return d.words(contract.CommandRead, id, first) }

func (d draft) encode() []byte {
	header := contract.MessageHeader{Magic: [8]byte([]byte(contract.MessageMagic)), EndsRequest: 1}
	header.CommandBytes, header.Request, header.Checksum = uint64(len(d.commands)), d.request, d.checksum
	return slices.Concat(contract.Append(nil, header), d.commands, d.data)
}

func floats(elements ...float32) onnx.Tensor {
	return onnx.FromFloat32("", []int{len(elements)}, elements)
}

// An answer is a decoded reply.
type answer struct {
	contract.ReplyTrailer
	records [][]float32 // of tensors with one axis
	failure string      // the node, followed by the reason
}

func serve(t testing.TB, s *Service, message []byte) (a answer) {
	t.Helper()
	reply := &bufferedReply{device: s.workspace.Device()}
	if err := s.Serve(s.MessageIn(fileOf(message)), reply); err != nil {
		t.Fatal(err)
	}
	body := reply.Next(reply.Len() - binary.Size(a.ReplyTrailer))
	if err := binary.Read(reply, binary.LittleEndian, &a.ReplyTrailer); err != nil {
		t.Fatal(err)
	}
	end := len(body) - int(a.NodeBytes+a.ReasonBytes)
	a.failure = string(body[end:])
	for rest := body[:end]; len(rest) > 0 && a.Status != contract.ReplyFailed; {
		var header contract.RecordHeader
		n, err := binary.Decode(rest, binary.LittleEndian, &header)
		if err != nil {
			t.Fatal(err)
		}
		part := onnx.Tensor{Type: onnx.DataType(header.Type), Shape: []int{int(header.Length)}}
		if part.Type == onnx.Bool {
			part.Type = onnx.Float32
		}
		rest = rest[n+int(header.Axes)*wordBytes:]
		part.Data = rest[:int(header.Length)*part.Type.Size()]
		rest = rest[padded(len(part.Data)):]
		elements, _ := part.Float32s()
		a.records = append(a.records, elements)
	}
	return a
}

func (a answer) expect(t *testing.T, status uint64, records ...[]float32) {
	t.Helper()
	if a.Status != status || !slices.EqualFunc(a.records, records, slices.Equal) {
		t.Fatalf("the reply is %+v, want status %d and the records %v", a, status, records)
	}
}

func TestFullReplySkipsTheRestOfItsMessage(t *testing.T) {
	s := newService(t)
	s.ReplyLimit = 12
	start := draft{request: 1}.defineAdd().write(1, floats(1, 2, 3, 4, 5))
	serve(t, s, start.read(1, 0).add(1, 1, 1).encode()).expect(t, contract.ReplyFull, []float32{1, 2, 3})
	serve(t, s, draft{request: 1}.read(1, 3).add(1, 1, 1).encode()).expect(t, contract.ReplyComplete, []float32{4, 5})
	serve(t, s, draft{request: 2}.read(1, 4).encode()).expect(t, contract.ReplyComplete, []float32{10})
}

func TestCodesExpandThroughTheTableOfTheirPlane(t *testing.T) {
	const first, plane = 200, 257
	want := make([]float32, 300*plane)
	codes := make([]byte, len(want)-first-3)
	for i := range codes {
		codes[i] = byte(7 * i)
		want[first+i] = float32((first+i)/plane%2*1000 + int(int8(codes[i])))
	}
	message := draft{}.write(1, floats(make([]float32, len(want))...)).expand(1, first, plane, codes).read(1, 0)
	serve(t, newService(t), message.encode()).expect(t, contract.ReplyComplete, want)
}

func TestFailureIsRepeatedAndNothingRunsAfterIt(t *testing.T) {
	start := draft{}.defineAdd().write(1, floats(1, 2))
	for name, c := range map[string]struct {
		message []byte
		graph   int64
		failure string
	}{
		"shapes":    {start.write(2, floats(1, 2, 3)).add(1, 2, 3).encode(), 1, "cshapes"},
		"input":     {start.add(1, 9, 3).encode(), 1, "tensor 9 does not exist"},
		"read":      {start.read(1, 3).encode(), noGraph, "tensor 1 has no element 3"},
		"write":     {draft{commands: start.commands, data: make([]byte, 12)}.words(5, 1, 2, 4).encode(), noGraph, "no room"},
		"graph":     {draft{}.words(contract.CommandDefine, 4).text([]byte{1}).encode(), 4, "invalid ONNX model"},
		"quota":     {draft{}.words(contract.CommandCreate, 1, 0, 1, 1, testQuota).encode(), noGraph, "quota"},
		"integers":  {draft{}.words(contract.CommandCreate, 1, 0, 2, 1, 1<<27).encode(), noGraph, "integer tensors"},
		"codes":     {start.expand(1, 1, contract.MinPlane, []byte{1, 2}).encode(), noGraph, "no room"},
		"plane":     {start.expand(1, 0, 0, []byte{1, 2}).encode(), noGraph, "planes of at least"},
		"gap":       {draft{request: 2}.encode(), noGraph, "expects request 1, not 2"},
		"truncated": {start.encode()[:60], noGraph, "truncated"},
	} {
		s := newService(t)
		for _, message := range [][]byte{c.message, start.read(1, 0).encode()} {
			a := serve(t, s, message)
			if a.Status != contract.ReplyFailed || a.Graph != c.graph || !strings.Contains(a.failure, c.failure) {
				t.Errorf("%s: the reply is %+v", name, a)
			}
		}
		if s.journal.entries != 0 {
			t.Errorf("%s: the journal has an entry", name)
		}
	}
}

func save(t *testing.T, s *Service) (journal, tensors []byte) {
	t.Helper()
	var journalFile, heldFile bytes.Buffer
	rest, err := s.WriteTensors(&heldFile)
	for _, r := range rest {
		err = errors.Join(err, r.Download(&heldFile, s.workspace.Device()))
	}
	if err := errors.Join(err, s.WriteJournal(&journalFile)); err != nil {
		t.Fatal(err)
	}
	return journalFile.Bytes(), heldFile.Bytes()
}

func TestRestoredServiceContinuesWithTheSameState(t *testing.T) {
	first := newService(t)
	start := draft{checksum: 7}.load(1, true).load(2, false).write(3, floats(5)).write(4, floats())
	start = start.write(5, onnx.FromInt64("", []int{1}, []int64{-9}))
	small := serve(t, first, start.read(3, 0).encode())
	large := serve(t, first, draft{checksum: 8}.read(2, 0).encode())
	if small.IsJournaled != 1 || large.IsJournaled != 0 {
		t.Errorf("the journal has the small reply: %d, and the large one: %d", small.IsJournaled, large.IsJournaled)
	}
	journal, tensors := save(t, first)
	if len(journal) > 200 || len(tensors) > 5*weightLen {
		t.Errorf("the journal has %d bytes, and the tensors have %d", len(journal), len(tensors))
	}

	second := newService(t)
	if err := second.Restore(journal, second.MessageIn(fileOf(tensors))); err != nil {
		t.Fatal(err)
	}
	if again, held := save(t, second); !bytes.Equal(again, journal) || !bytes.Equal(held, tensors) {
		t.Error("the restored service saves another state")
	}
	next := draft{request: 3}.defineAdd().add(1, 2, 6).add(6, 3, 6).read(6, weightLen-1).read(4, 0).read(5, 0)
	serve(t, second, next.encode()).expect(t, contract.ReplyComplete, []float32{9}, nil, []float32{-9})
}

func TestDiscardedStateCannotBeRestored(t *testing.T) {
	s := newService(t)
	serve(t, s, draft{}.load(1, false).encode())
	serve(t, s, draft{}.words(contract.CommandDiscard).encode())
	journal, tensors := save(t, s)
	other := newService(t)
	if err := other.Restore(journal, other.MessageIn(fileOf(tensors))); err == nil || len(tensors) > messageHeaderBytes {
		t.Errorf("%d bytes of tensors are left, and restoring them gives %v", len(tensors), err)
	}
}

func TestEstimateCountsWorkAndState(t *testing.T) {
	message := draft{}.defineAdd().load(1, true).load(2, false).add(1, 2, 2).read(2, 0).encode()
	requests := slices.Repeat(append(appendWords(nil, uint64(len(message))), message...), 2)
	e, err := EstimateFor(onnx.Target{}, weightsModel(t), nil, fileOf(requests))
	if err != nil || !e.Fixed || e.State != 4*weightLen || e.Cost.FLOP < 2*weightLen || e.Replies < 8*weightLen {
		t.Errorf("the estimate is %+v: %v", e, err)
	}
}

func FuzzServe(f *testing.F) {
	start := draft{}.defineAdd().load(1, true).load(2, false).write(3, floats(1))
	f.Add(start.add(1, 2, 2).add(2, 3, 4).read(4, 9).read(1, 0).words(contract.CommandFree, 2, 1, 4).encode())
	f.Add(start.words(contract.CommandRun, 1, 2, 3, 0, 1, 3, 1, 1, uint64(onnx.Float32), 0, 0).read(3, 0).encode())
	f.Add(draft{}.write(1, onnx.FromInt64("", []int{2}, []int64{1, 2})).read(1, 1).encode())
	f.Add(start.words(contract.CommandForget, 1, contract.CommandCreate, 9, 1, uint64(onnx.Bool), 2, 3, 0).encode())
	f.Add(draft{}.words(contract.CommandDiscard).encode())
	f.Add(draft{}.write(1, floats(1, 2)).expand(1, 0, contract.MinPlane, []byte{1, 2}).encode())
	f.Fuzz(func(t *testing.T, message []byte) {
		s := newService(t)
		s.ReplyLimit = 1 << 16
		serve(t, s, message)
		if s.workspace.IsConsistent() {
			save(t, s)
		}
	})
}
