package kernel_test

import (
	"testing"

	"idlemesh/gpu/kernel"
)

func TestCosts(t *testing.T) {
	for name, want := range map[string]kernel.Cost{
		"gemm":               {FLOP: 2 * 24, Bytes: 4 * (6 + 8 + 12 + 3)},
		"gemm_gguf_back":     {FLOP: 2 * 192, Bytes: 4*(2*64+6) + 104},
		"gemm_experts":       {FLOP: 2 * 192, Bytes: 4*(64+6+2) + 2*3*18},
		"gemm_q8":            {FLOP: 2 * 384, Bytes: 4 * (6 + 36 + 54 + 3)},
		"gemm_q4":            {FLOP: 2 * 384, Bytes: 4 * (6 + 36 + 30 + 3)},
		"attention_sinks":    {FLOP: 3 * 2 * 36, Bytes: 4 * (8 + 8 + 12 + 12)},
		"causal_conv":        {FLOP: 28 * 10, Bytes: 4 * (10 + 10 + 20 + 15)},
		"delta_rule":         {FLOP: 7 * 2 * 256, Bytes: 4 * (32 + 96 + 4 + 512)},
		"gemm_affine":        {FLOP: 2 * 256, Bytes: 4*(32+16+66) + 128},
		"gemm_i8":            {FLOP: 2 * 48, Bytes: 4*6 + 16 + 24},
		"quantize":           {FLOP: 4 * 128, Bytes: 4 * (128 + 36)},
		"conv2d":             {FLOP: 2 * 72 * 18, Bytes: 4 * (72 + 100 + 72 + 4)},
		"conv2d_back_data":   {FLOP: 2 * 72 * 18, Bytes: 4 * (72 + 100 + 72)},
		"conv2d_back_filter": {FLOP: 2 * 72 * 18, Bytes: 4 * (72 + 100 + 72)},
		"winograd_input":     {FLOP: 216 * 6, Bytes: 288 * 6},
		"winograd_output":    {FLOP: 146 * 6, Bytes: 212 * 6},
		"expression":         {FLOP: 21 * 120, Bytes: 4 * (120 + 120 + 2*60)},
		"im2col":             {Bytes: 4 * (100 + 324)},
		"col2im":             {FLOP: 324, Bytes: 4 * (100 + 324)},
		"rmsnorm_back":       {FLOP: 72, Bytes: 4 * (9 + 6 + 3 + 6)},
		"layernorm_back":     {FLOP: 72, Bytes: 4 * (12 + 6 + 3 + 6)},
		"softmax_back":       {FLOP: 24, Bytes: 4 * 18},
		"xent":               {FLOP: 144, Bytes: 4 * (2 + 6 + 2)},
		"xent_back":          {FLOP: 150, Bytes: 4 * (6 + 6 + 2)},
		"unary_back":         {FLOP: 132, Bytes: 4 * 18},
		"swiglu_back":        {FLOP: 168, Bytes: 4 * 30},
		"get_rows_back":      {FLOP: 6, Bytes: 4 * 20},
		"attention_back":     {FLOP: (4 + 5) * 4 * (10*8 + 24), Bytes: 4 * (2*(64+80+80) + 64)},
		"attention_paged":    {FLOP: (4 + 5) * 4 * (4*2 + 20), Bytes: 4 * (2*16 + 2*20 + 1)},
		"sgd":                {FLOP: 36, Bytes: 4 * 30},
		"adamw":              {FLOP: 120, Bytes: 28 * 6},
		"clip_norm":          {FLOP: 6, Bytes: 4 * 13},
		"pool2d":             {FLOP: 18 * 9, Bytes: 4 * (18 + 50)},
		"layernorm":          {FLOP: 48, Bytes: 4 * 18},
		"log_softmax":        {FLOP: 24 * 6, Bytes: 4 * 12},
		"batchnorm":          {FLOP: 48, Bytes: 4 * (24 + 24 + 12)},
		"unary":              {FLOP: 120, Bytes: 4 * 12},
		"binary":             {FLOP: 120, Bytes: 4 * (120 + 120 + 3)},
		"reduce":             {FLOP: 24, Bytes: 4 * (8 + 24)},
		"transpose":          {Bytes: 8 * 120},
		"cast":               {Bytes: 12 + 24},
		"random":             {FLOP: 240, Bytes: 24},
		"rmsnorm":            {FLOP: 24, Bytes: 4 * 15},
		"softmax":            {FLOP: 23 * 6, Bytes: 4 * 12},
		"add":                {FLOP: 6, Bytes: 4 * 18},
		"mul":                {FLOP: 6, Bytes: 4 * 18},
		"swiglu":             {FLOP: 22 * 6, Bytes: 4 * 18},
		"get_rows":           {Bytes: 8*6 + 4*2},
		"rope":               {FLOP: 3*24 + 20*8, Bytes: 4 * (24 + 24 + 2)},
		"kv_append":          {Bytes: 16 * 6},
		"attention":          {FLOP: (4 + 5) * 4 * (4*8 + 20), Bytes: 4 * (64 + 64 + 80 + 80)},
		"argmax":             {FLOP: 6, Bytes: 4 * 8},
		"topk":               {FLOP: 6 * 3, Bytes: 4 * (4 + 4 + 6)},
		"sample":             {FLOP: 6 * 24, Bytes: 4 * 8},
		"fill":               {Bytes: 24},
		"copy":               {Bytes: 48},
	} {
		c := validCommands()[name]
		if got, err := kernel.Check(&c, size); got != want || err != nil {
			t.Errorf("%s costs %+v, %v, want %+v", name, got, err, want)
		}
	}
}
