# Use the first clang that can link for WASI. Override it with make CLANG=...
CLANG ?= $(shell for c in "$${WASI_SDK_PATH:-/opt/wasi-sdk}/bin/clang" clang /usr/bin/clang-[0-9]*; do \
	test -f "$$("$$c" --target=wasm32-wasi -print-libgcc-file-name 2>/dev/null)" && echo "$$c" && break; done)
MISSING = no clang for WASI: install wasi-sdk, or on Debian: apt install clang lld wasi-libc libclang-rt-dev-wasm32

CC = "$(or $(CLANG),$(error $(MISSING)))" --target=wasm32-wasi

# PROJECT is empty, unless the SDK and the results are in another directory than the sources.
# Linking is a step of its own, because with -O it would run wasm-opt, which drops the names and lines of kernels.
$(PROJECT)module.wasm: $(patsubst %.c,$(PROJECT)target/%.o,$(wildcard *.c))
	$(CC) -o $@ $^ -lm

$(PROJECT)target/%.o: %.c $(wildcard *.h $(PROJECT)idlemesh/*.h)
	@mkdir -p $(@D)
	$(CC) -O2 -g -Wall -I$(PROJECT)idlemesh -c -o $@ $<
