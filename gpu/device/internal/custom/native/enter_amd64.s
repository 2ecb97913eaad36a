#include "textflag.h"

// func enter(code *byte, frame *uint64)
TEXT ·enter(SB), 0, $8-16
	MOVQ code+0(FP), AX
	MOVQ frame+8(FP), DI
	CALL AX
	VZEROUPPER
	RET
