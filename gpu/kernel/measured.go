package kernel

// Measured holds a device's benchmark results. Every field is a rate per second.
type Measured struct {
	FLOPS     uint64 `cbor:"1,keyasint"` // float32 operations in a large GEMM
	Bandwidth uint64 `cbor:"2,keyasint"` // bytes of device memory read by a GEMV
	Tokens    uint64 `cbor:"3,keyasint"` // thousandths of a token, for a Q8 model with 1.1e9 weights at position 256
	Write     uint64 `cbor:"4,keyasint"` // bytes from the host to the device
	Read      uint64 `cbor:"5,keyasint"` // bytes from the device to the host
}
