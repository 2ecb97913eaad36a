package sandbox

// WASI exposes the WASI preview 1 signatures to external tests.
var WASI = wasi
