package kernel

// Measured holds a device's benchmark results. Every field is a rate per second.
type Measured struct {
	FLOPS     uint64 `cbor:"1,keyasint"` // float32 operations per second in a large GEMM
	Bandwidth uint64 `cbor:"2,keyasint"` // bytes of device memory that a GEMV reads per second
	// Tokens is the decode speed in thousandths of a token per second. The benchmark uses a Q8 model with 1.1e9
	// weights, at position 256.
	Tokens uint64 `cbor:"3,keyasint"`
	Write  uint64 `cbor:"4,keyasint"` // bytes per second copied from the host to the device
	Read   uint64 `cbor:"5,keyasint"` // bytes per second copied from the device to the host
}
