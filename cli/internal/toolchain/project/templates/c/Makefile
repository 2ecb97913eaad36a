# Use the first clang that has the libraries for WASI. Override it with make CLANG=...
# Debian 12 keeps them under the target's former name, wasm32-wasi, which recent versions of clang call deprecated.
CLANG ?= "$${WASI_SDK_PATH:-/opt/wasi-sdk}/bin/clang" clang $$(ls -r /usr/bin/clang-[0-9]* 2>/dev/null)
COMPILER := $(shell for c in $(CLANG); do for t in wasm32-wasip1 wasm32-wasi; do \
	test -f "$$("$$c" --target=$$t -print-libgcc-file-name 2>/dev/null)" && \
	test -f "$$("$$c" --target=$$t -print-file-name=libc.a 2>/dev/null)" && echo "'$$c' --target=$$t" && exit; done; done)
MISSING = no clang for WASI: install wasi-sdk, or on Debian: apt install clang lld wasi-libc libclang-rt-dev-wasm32

CC = $(or $(COMPILER),$(error $(MISSING))) -Wno-deprecated
# The language is C23, under the name that every version of clang accepts.
CFLAGS = -std=gnu2x -O2 -g -Wall

# PROJECT is empty, unless the SDK and the results are in another directory than the sources.
# Linking is a step of its own, because with -O it would run wasm-opt, which drops the names and lines of kernels.
$(PROJECT)module.wasm: $(patsubst %.c,$(PROJECT)target/%.o,$(wildcard *.c))
	$(CC) -o $@ $^ -lm

$(PROJECT)target/%.o: %.c $(wildcard *.h $(PROJECT)idlemesh/*.h)
	@mkdir -p $(@D)
	$(CC) $(CFLAGS) -I$(PROJECT)idlemesh -c -o $@ $<
