# This Makefile needs only rustc. To use other crates, run: cargo build --release --target wasm32-wasip1

LIBRARIES = $(shell rustc --target wasm32-wasip1 --print target-libdir 2>/dev/null)
MISSING = no rustc for WASI: install Rust 1.100 or newer, and run: rustup target add wasm32-wasip1
RUST = $(if $(shell test -d "$(LIBRARIES)" && echo found),rustc,$(error $(MISSING))) \
	--target wasm32-wasip1 --edition 2024 -O -g

# PROJECT is empty, unless the SDK and the results are in another directory than the sources.
$(PROJECT)module.wasm: $(wildcard *.rs) $(PROJECT)target/libidlemesh.rlib
	$(RUST) --extern idlemesh=$(PROJECT)target/libidlemesh.rlib -o $@ main.rs

$(PROJECT)target/libidlemesh.rlib: $(wildcard $(PROJECT)idlemesh/src/*.rs)
	$(RUST) --crate-name idlemesh --crate-type rlib --out-dir $(@D) $(PROJECT)idlemesh/src/lib.rs
