package challenge

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/gpu/kernel"
)

// slabRows is the number of rows in one matmul. It keeps a command list within kernel.MaxFLOP.
const slabRows = 4096

// A Prover runs one test on a device. Its buffers stay allocated until the caller closes the device's session.
type Prover struct {
	dev  kernel.Device
	spec Spec
	next Phase

	bits, rows, matrix, digests kernel.Buffer
	slabs                       []kernel.Buffer // the product; a speed test reuses one slab

	leaves []byte
	tree   []tlog.Hash
}

// NewProver allocates the test's buffers and runs its kernels once, so that no timed step has to compile them.
func NewProver(dev kernel.Device, s Spec) (*Prover, error) {
	if err := s.Validate(); err != nil {
		return nil, err
	}
	p := &Prover{dev: dev, spec: s, next: Compute, leaves: make([]byte, 4*s.Rows)}
	var err error
	alloc := func(size uint64) (b kernel.Buffer) {
		if err == nil {
			b, err = dev.Alloc(size)
		}
		return b
	}
	p.bits, p.rows = alloc(depth*max(width, slabRows)), alloc(4*depth*slabRows)
	p.matrix, p.digests = alloc(4*depth*width), alloc(4*uint64(s.Rows))
	for first := uint32(0); first < s.Rows && (s.Keep || first == 0); first += slabRows {
		p.slabs = append(p.slabs, alloc(RowBytes*uint64(p.slabSize(first))))
	}
	if err == nil {
		err = p.submit(p.generate(p.matrix, 0, 0, depth, width), p.computeSlab(0, 0))
	}
	if err == nil && s.Keep {
		err = p.submit(p.scanSlab(0))
	}
	return p, err
}

// Answer performs the next step. Each phase runs once, in order.
func (p *Prover) Answer(s Step) (Answer, error) {
	if s.Phase != p.next {
		return Answer{}, fmt.Errorf("challenge phase %d is out of order", s.Phase)
	}
	p.next++
	switch s.Phase {
	case Compute:
		err := p.eachSlab(p.generate(p.matrix, s.Seed, 0, depth, width),
			func(first uint32) []kernel.Command { return p.computeSlab(s.Seed, first) })
		if err != nil || p.spec.Keep {
			return Answer{}, err
		}
		p.next = Open
		return p.commit()
	case Scan:
		if err := p.eachSlab(p.generate(p.rows, s.Seed, 0, 1, width), p.scanSlab); err != nil {
			return Answer{}, err
		}
		return p.commit()
	case Open:
		return p.open(s.Rows)
	}
	return Answer{}, errors.New("the challenge has ended")
}

func (p *Prover) slabSize(first uint32) uint32 { return min(slabRows, p.spec.Rows-first) }

func (p *Prover) submit(lists ...[]kernel.Command) error {
	_, err := p.dev.Submit(slices.Concat(lists...))
	return err
}

// eachSlab runs the setup commands, and then the commands of each slab.
func (p *Prover) eachSlab(setup []kernel.Command, commands func(first uint32) []kernel.Command) error {
	err := p.submit(setup)
	for first := uint32(0); first < p.spec.Rows && err == nil; first += slabRows {
		err = p.submit(commands(first))
	}
	return err
}

// generate returns the commands that fill an m×n matrix with random integers from -128 to 127.
func (p *Prover) generate(dst kernel.Buffer, seed, counter uint64, m, n uint32) []kernel.Command {
	return []kernel.Command{
		{
			Op: kernel.Random, M: m, N: n / 4, Dst: kernel.Operand{Buffer: p.bits, Type: kernel.I32},
			Params: [10]uint32{
				kernel.RNGSeed: uint32(seed), kernel.RNGSeedHigh: uint32(seed >> 32), kernel.RNGCounter: uint32(counter),
				kernel.RNGCounterHigh: uint32(counter >> 32), kernel.RandomDistribution: kernel.Bits,
			},
		},
		{Op: kernel.Cast, M: m, N: n, Dst: whole(dst), A: kernel.Operand{Buffer: p.bits, Type: kernel.I8}},
	}
}

func (p *Prover) computeSlab(seed uint64, first uint32) []kernel.Command {
	m, slab := p.slabSize(first), whole(p.slabs[int(first/slabRows)%len(p.slabs)])
	list := p.generate(p.rows, seed, counterOf(first), m, depth)
	gemm := kernel.Command{Op: kernel.Gemm, M: m, N: width, K: depth, Dst: slab, A: whole(p.rows), B: whole(p.matrix)}
	if p.spec.Keep {
		gemm.Flags = kernel.FlagReLU
		return append(list, gemm)
	}
	return append(list, gemm, kernel.Command{Op: kernel.Reduce, M: m, N: width, K: 1, Dst: p.digestsFrom(first),
		A: slab, Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceMax}})
}

func (p *Prover) scanSlab(first uint32) []kernel.Command {
	return []kernel.Command{{Op: kernel.Gemm, Flags: kernel.TransB, M: 1, N: p.slabSize(first), K: width,
		Dst: p.digestsFrom(first), A: whole(p.rows), B: whole(p.slabs[first/slabRows])}}
}

func whole(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b} }

func (p *Prover) digestsFrom(row uint32) kernel.Operand {
	return kernel.Operand{Buffer: p.digests, Offset: 4 * uint64(row)}
}

// commit reads the digests from the device and returns their Merkle root.
func (p *Prover) commit() (Answer, error) {
	if err := p.dev.Read(p.digests, 0, p.leaves); err != nil {
		return Answer{}, err
	}
	size := int64(0)
	for leaf := range slices.Chunk(p.leaves, 4*RowStep) {
		hashes, err := tlog.StoredHashes(size, leaf, tlog.HashReaderFunc(p.readHashes))
		if err != nil {
			return Answer{}, err
		}
		p.tree, size = append(p.tree, hashes...), size+1
	}
	root, err := tlog.TreeHash(size, tlog.HashReaderFunc(p.readHashes))
	return Answer{Root: root}, err
}

func (p *Prover) readHashes(indexes []int64) ([]tlog.Hash, error) {
	hashes := make([]tlog.Hash, len(indexes))
	for i, at := range indexes {
		hashes[i] = p.tree[at]
	}
	return hashes, nil
}

func (p *Prover) open(rows []uint32) (a Answer, _ error) {
	if len(rows) == 0 || len(rows) > Samples || slices.Max(rows) >= p.spec.Rows {
		return a, fmt.Errorf("a challenge opens 1 to %d of its %d rows", Samples, p.spec.Rows)
	}
	for _, row := range rows {
		leaf := int64(row / RowStep)
		path, err := tlog.ProveRecord(int64(p.spec.Rows/RowStep), leaf, tlog.HashReaderFunc(p.readHashes))
		if err != nil {
			return Answer{}, err
		}
		o := Opening{Leaf: p.leaves[4*RowStep*leaf:][:4*RowStep]}
		for _, h := range path {
			o.Path = append(o.Path, h)
		}
		a.Openings = append(a.Openings, o)
	}
	return a, nil
}
