package own

// bitwise applies an operation from And to ShiftRight. A negative count shifts all bits out, as a large one does.
func bitwise[T integer](op Op, a, b T) T {
	switch op {
	case And:
		return a & b
	case Or:
		return a | b
	case Xor:
		return a ^ b
	case ShiftLeft:
		return a << uint64(b)
	}
	return a >> uint64(b)
}

// BitwiseInt32 takes limbs, so that an array of int32 needs no conversion. It returns the bits of the result.
//
//idlemesh:kernel
func BitwiseInt32(op Op, aHigh, aLow, bHigh, bLow float32) uint32 {
	return uint32(bitwise(op, joinLimbs(aHigh, aLow), joinLimbs(bHigh, bLow)))
}

//idlemesh:kernel
func BitwiseUint32(op Op, a, b uint32) uint32 { return bitwise(op, a, b) }

//idlemesh:kernel
func BitwiseInt64(op Op, a, b int64) int64 { return bitwise(op, a, b) }

//idlemesh:kernel
func BitwiseUint64(op Op, a, b uint64) uint64 { return bitwise(op, a, b) }
