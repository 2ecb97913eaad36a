# Use the first clang that can link for WASI. Override it with make CLANG=...
CLANG ?= $(shell for c in "$${WASI_SDK_PATH:-/opt/wasi-sdk}/bin/clang" clang /usr/bin/clang-[0-9]*; do \
	test -f "$$("$$c" --target=wasm32-wasi -print-libgcc-file-name 2>/dev/null)" && echo "$$c" && break; done)
MISSING = no clang for WASI: install wasi-sdk, or on Debian: apt install clang lld wasi-libc libclang-rt-dev-wasm32

module.wasm: $(wildcard *.c *.h idlemesh/*.h)
	"$(or $(CLANG),$(error $(MISSING)))" --target=wasm32-wasi -O2 -g -Wall -Iidlemesh -o $@ $(filter %.c,$^) -lm
