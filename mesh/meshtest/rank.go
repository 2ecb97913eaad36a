package meshtest

import (
	"encoding/binary"
	"slices"
)

// rank returns the initial memory and the step function of a Program in an elastic pool.
func (a Program) rank(memory []byte) (_, code []byte) {
	const (
		poll, print, alloc, write, read, submit, receive, answer = 0, 1, 2, 3, 4, 5, 6, 7
		opElse, i32Eqz, i32Eq, i32Xor                            = 0x05, 0x45, 0x46, 0x73
		// Package pool defines these codes and sizes.
		allReduce, inGeneration, callHeader, replyHeader = 4, 3, 2, 4
		differenceAddr, startedAddr                      = 96, 100
	)
	size, replyAddr := 4*len(a.Data), len(memory)
	memory = append(memory, make([]byte, replyHeader+size)...)
	memory[textAddr-callHeader] = allReduce
	binary.LittleEndian.PutUint32(memory[iovecAddr:], differenceAddr)
	binary.LittleEndian.PutUint32(memory[iovecAddr+4:], 4)

	word := func(at int) []byte { return append(number(at), load32, 0, 0) }
	octet := func(at int) []byte { return append(number(at), load8, 0, 0) }
	assign := func(at int, value ...[]byte) []byte {
		return slices.Concat(number(at), slices.Concat(value...), []byte{store32, 0, 0})
	}
	sumAddr := replyAddr + replyHeader
	return memory, slices.Concat(
		word(startedAddr), []byte{i32Eqz, opIf, none}, assign(startedAddr, number(1)),
		invoke(alloc, longNumber(size+a.Padding)),
		invoke(write, number(1), longNumber(0), number(textAddr), number(size)), []byte{end},

		invoke(receive, number(replyAddr), number(replyHeader+size)),
		octet(replyAddr), []byte{i32, inGeneration, i32Eq, opIf, none},
		octet(sumAddr-1), []byte{opIf, none}, assign(counterAddr, number(a.Steps)), []byte{opElse},
		assign(counterAddr, word(counterAddr), []byte{i32, 1, i32Add}),
		assign(differenceAddr, word(differenceAddr), word(sumAddr), word(sumAddr+4), []byte{i32Xor, i32Or}),
		[]byte{end, end},

		invoke(submit, number(textAddr+size), number(len(a.List))),
		invoke(read, number(1), longNumber(0), number(textAddr), number(size)),
		invoke(poll, number(subscriptionAddr), number(eventAddr), number(1), number(resultAddr)),
		number(textAddr-callHeader), number(callHeader+size), []byte{call, answer},

		word(counterAddr), number(a.Steps), []byte{i32Ne, opIf, none, i32, 1, opReturn, end},
		invoke(print, number(1), number(iovecAddr), number(1), number(resultAddr)), []byte{i32, 0, end})
}
