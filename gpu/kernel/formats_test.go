package kernel_test

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"

	"idlemesh/gpu/kernel"
)

// TestExpand dequantizes 65,536 weights of each type from random bytes and compares their checksum with the output of
// llama.cpp 0.9.0's library, or for MXFP4 of its Python package gguf 0.19.0. NaNs are replaced with -1 first.
func TestExpand(t *testing.T) {
	want := map[string]uint32{
		"F16": 0xd9c27397, "BF16": 0x74e43b1c, "Q4_0": 0x8d36f2e6, "Q4_1": 0x17a9489b, "Q5_0": 0x8da26c0e,
		"Q5_1": 0x515fa886, "Q8_0": 0xb077a79e, "IQ4_NL": 0xf3e93386, "Q2_K": 0xe4311ec1, "Q3_K": 0x5ddb9448,
		"Q4_K": 0xdea8d0d0, "Q5_K": 0x2fbb6147, "Q6_K": 0xd7d961ef, "IQ4_XS": 0xe4d98dd3, "MXFP4": 0xf45aa19a,
	}
	var blocks []byte
	for i := range 4096 {
		sum := sha256.Sum256(fmt.Append(nil, i))
		blocks = append(blocks, sum[:]...)
	}
	for _, typ := range kernel.WeightTypes() {
		v := make([]float32, 1<<16)
		typ.Expand(v, blocks)
		for i, x := range v {
			if x != x {
				v[i] = -1
			}
		}
		b, _ := binary.Append(nil, binary.LittleEndian, v)
		if got, name := crc32.ChecksumIEEE(b), typ.Format().Name; got != want[name] {
			t.Errorf("%s: checksum %#x, want %#x", name, got, want[name])
		}
	}
}
