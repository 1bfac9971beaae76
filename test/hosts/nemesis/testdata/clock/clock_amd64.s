#include "textflag.h"

// func aheadClock() uintptr
TEXT ·aheadClock(SB), NOSPLIT, $0-8
	LEAQ	gettime<>(SB), AX
	MOVQ	AX, ret+0(FP)
	RET

// int gettime(clockid_t DI, struct timespec *SI), called as C is.
TEXT gettime<>(SB), NOSPLIT|NOFRAME, $0
	PUSHQ	DI
	PUSHQ	SI
	SUBQ	$8, SP
	MOVQ	·kernelsClock(SB), AX
	CALL	AX
	ADDQ	$8, SP
	POPQ	SI
	POPQ	DI
	CMPL	DI, $0 // CLOCK_REALTIME
	JNE	done
	MOVQ	·ahead(SB), CX
	ADDQ	CX, 0(SI)
done:
	RET
