package lora_test

import (
	"bytes"
	"strings"
	"testing"

	"idlemesh/gpu/model/lora"
)

func TestWritePEFTRestoresTheRowOrder(t *testing.T) {
	rows := lora.Tensor{Rows: 8, Columns: 1, Data: []byte("00001111222233334444555566667777")}
	for _, tc := range []struct {
		name       string
		head       int
		peft, data string
	}{
		{"blk.3.attn_k.weight.lora_b", 4, "3.self_attn.k_proj.lora_B", "00002222111133334444666655557777"},
		{"blk.3.attn_k.weight.lora_b", 0, "3.self_attn.k_proj.lora_B", string(rows.Data)},
		{"blk.3.attn_k.weight.lora_a", 4, "3.self_attn.k_proj.lora_A", string(rows.Data)},
		{"blk.0.ffn_down.weight.lora_b", 4, "0.mlp.down_proj.lora_B", string(rows.Data)},
	} {
		var b bytes.Buffer
		err := (&lora.Adapter{Tensors: map[string]lora.Tensor{tc.name: rows}}).WritePEFT(&b, tc.head)
		if err != nil || !strings.Contains(b.String(), `"base_model.model.model.layers.`+tc.peft+`.weight"`) ||
			!strings.HasSuffix(b.String(), tc.data) {
			t.Errorf("%+v: %q, %v", tc, &b, err)
		}
	}
}
