#include "textflag.h"

// func enter(code *byte, frame *uint64)
TEXT ·enter(SB), 0, $16-16
	MOVD code+0(FP), R1
	MOVD frame+8(FP), R0
	CALL (R1)
	RET
