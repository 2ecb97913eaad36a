# This Makefile needs only rustc. To use other crates, run: cargo build --release --target wasm32-wasip1

# Use the first rustc that has the WASI standard library. Older versions call the target wasm32-wasi.
COMPILER ?= $(shell for c in rustc /usr/bin/rustc; do for t in wasm32-wasip1 wasm32-wasi; do \
	test -d "$$($$c --target $$t --print target-libdir 2>/dev/null)" && echo $$c --target $$t && exit; done; done)
MISSING = no rustc for WASI: rustup target add wasm32-wasip1, or on Debian: apt install rustc libstd-rust-dev-wasm32
RUST = $(or $(COMPILER),$(error $(MISSING))) --edition 2021 -O -g

# PROJECT is empty, unless the SDK and the results are in another directory than the sources.
$(PROJECT)module.wasm: $(wildcard *.rs) $(PROJECT)target/libidlemesh.rlib
	$(RUST) --extern idlemesh=$(PROJECT)target/libidlemesh.rlib -o $@ main.rs

$(PROJECT)target/libidlemesh.rlib: $(wildcard $(PROJECT)idlemesh/src/*.rs)
	$(RUST) --crate-name idlemesh --crate-type rlib --out-dir $(@D) $(PROJECT)idlemesh/src/lib.rs
