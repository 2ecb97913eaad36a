package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/sandbox/guest"
)

// negativeZero holds the bits of the only float32 that changes no bit of a number to which it is added.
const negativeZero = 1 << 31

// errPool is wrapped by the errors of calls to the pool.
var errPool = errors.New("the ranks cannot continue")

func fromPool(err error) error {
	if err != nil {
		return fmt.Errorf("%w: %w", errPool, err)
	}
	return nil
}

// An exchange moves variables between the devices of a pool, one message at a time.
type exchange struct {
	pool   *guest.Pool
	device guest.Device
	buffer []byte // holds one message
}

// A piece is the part of a variable that one message carries.
type piece struct {
	variable int // its index
	at       kernel.Operand
	data     []byte // within the message
}

// messages packs variables into as few messages as possible, because each takes a round trip.
func (e *exchange) messages(variables []onnx.Variable) iter.Seq2[[]byte, []piece] {
	return func(yield func([]byte, []piece) bool) {
		var pieces []piece
		used := 0
		for i, v := range variables {
			for done := uint64(0); done < v.Size; {
				size := int(min(v.Size-done, uint64(len(e.buffer)-used)))
				at := kernel.Operand{Buffer: v.Elements.Buffer, Offset: v.Elements.Offset + done}
				pieces = append(pieces, piece{i, at, e.buffer[used : used+size]})
				used += size
				done += uint64(size)
				if used < len(e.buffer) {
					continue
				}
				if !yield(e.buffer, pieces) {
					return
				}
				pieces, used = pieces[:0], 0
			}
		}
		if used > 0 {
			yield(e.buffer[:used], pieces)
		}
	}
}

func (e *exchange) read(pieces []piece) error {
	for _, p := range pieces {
		if err := e.device.Read(p.at.Buffer, p.at.Offset, p.data); err != nil {
			return err
		}
	}
	return nil
}

func (e *exchange) write(pieces []piece) error {
	for _, p := range pieces {
		if err := e.device.Write(p.at.Buffer, p.at.Offset, p.data); err != nil {
			return err
		}
	}
	return nil
}

// clear fills variables with negative zeros, so that the sum of all ranks has the bits of an accumulation on one
// device.
func (e *exchange) clear(variables []onnx.Variable) error {
	for part := range slices.Chunk(variables, kernel.MaxCommands) {
		var commands []kernel.Command
		for _, v := range part {
			commands = append(commands, kernel.Command{
				Op: kernel.Fill, Dst: v.Elements, M: 1, N: uint32(v.Size / 4), Params: [10]uint32{kernel.FillBits: negativeZero},
			})
		}
		if _, err := e.device.Submit(commands); err != nil {
			return err
		}
	}
	return nil
}

// sum replaces each variable by its sum over the ranks. This rank adds only to the given number of variables.
func (e *exchange) sum(variables []onnx.Variable, contributed int) error {
	for message, pieces := range e.messages(variables) {
		own := pieces
		for len(own) > 0 && own[len(own)-1].variable >= contributed {
			for element := range slices.Chunk(own[len(own)-1].data, 4) {
				binary.LittleEndian.PutUint32(element, negativeZero)
			}
			own = own[:len(own)-1]
		}
		if err := e.read(own); err != nil {
			return err
		}
		if err := e.pool.AllReduce(message); err != nil {
			return fromPool(err)
		}
		if err := e.write(pieces); err != nil {
			return err
		}
	}
	return nil
}

// gather returns the messages of all ranks in their order.
func (e *exchange) gather(own []byte) ([]byte, error) {
	joined, err := e.pool.AllGather(own)
	return slices.Clone(joined), fromPool(err)
}

// share overwrites a message with the one that the source has passed.
func (e *exchange) share(source int, message []byte) error {
	var own []byte
	if e.pool.Rank == source {
		own = message
	}
	got, err := e.pool.AllGather(own)
	if err == nil && len(got) != len(message) {
		err = fmt.Errorf("rank %d has sent %d bytes instead of %d", source, len(got), len(message))
	}
	copy(message, got)
	return fromPool(err)
}

// broadcastBytes returns the source's data, whose size all ranks know.
func (e *exchange) broadcastBytes(source int, own []byte, size int) ([]byte, error) {
	data := make([]byte, size)
	copy(data, own)
	for message := range slices.Chunk(data, guest.MaxMessage) {
		if err := e.share(source, message); err != nil {
			return nil, err
		}
	}
	return data, nil
}

// broadcast sends the source's variables to all ranks, of which those that need them store them.
func (e *exchange) broadcast(source int, variables []onnx.Variable, stores bool) (err error) {
	for message, pieces := range e.messages(variables) {
		if e.pool.Rank == source {
			err = e.read(pieces)
		}
		if err == nil {
			err = e.share(source, message)
		}
		if err == nil && stores {
			err = e.write(pieces)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
