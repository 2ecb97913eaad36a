package stacktrace

import (
	"cmp"
	"testing"
)

func FuzzDemangle(f *testing.F) {
	for _, c := range []struct{ symbol, want string }{
		{"_ZN1a28_$u7b$$u7b$closure$u7d$$u7d$17h054e83a27a5e6a05E.llvm.11", "a::{{closure}}"},
		{"_ZN26_$LT$a..B$u20$as$u20$C$GT$1f17h054e83a27a5e6a05E", "<a::B as C>::f"},
		{"_RNvCs1a_7___rustc10rust_panic", "__rustc::rust_panic"},
		{"_RNCINvNtCs1a_3std2rt10lang_startuE0C4main", "std::rt::lang_start::{closure#0}"},
		{"_RNvXC1aRNtB2_1BNtB2_1C1f", "<&a::B as a::C>::f"},
		{"_ZN3cpp4nameEv", ""},
		{"_ZN99short", ""},
		{"_RNvB_5cycle", ""},
	} {
		if got, want := Demangle(c.symbol), cmp.Or(c.want, c.symbol); got != want {
			f.Errorf("%s becomes %s, want %s", c.symbol, got, want)
		}
		f.Add(c.symbol)
	}
	f.Fuzz(func(t *testing.T, symbol string) {
		for end := range len(symbol) {
			if Demangle(symbol[:end+1]) == "" {
				t.Errorf("%q has lost its name", symbol[:end+1])
			}
		}
	})
}

func TestReadableFoldsOnlyTheRuntime(t *testing.T) {
	const frames = `	.rust_panic(i32,i32)
		/rustc/library/std/src/panicking.rs:746
	.module.wasm._ZN4core9panicking9panic_fmt17h768731f43edd91bfE(i32,i32)
	._ZN3std10sys_common9backtrace28__rust_begin_short_backtrace17h2b16828e2818b49fE()
		/src/main.rs:7
	._ZN3std2rt10lang_start17h054e83a27a5e6a05E()
	._ZN3std2rt19lang_start_internal17hc6af8987ccc49bd7E()
	._start()`
	const want = `… 2 frames of Rust's panic machinery
std::sys_common::backtrace::_rust_begin_short_backtrace()
		/src/main.rs:7
… 2 frames of Rust's startup code
_start()`
	if got := Readable(frames); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
