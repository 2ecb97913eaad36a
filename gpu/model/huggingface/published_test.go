//go:build models

package huggingface_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"slices"
	"testing"

	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/tokenizer"
)

var recorded = flag.String("recorded", "", "`file` that ../hftokenizer/testdata/reference.py wrote")

// TestConvertedTokenizers checks that published BPE tokenizers still give the IDs of the tokenizers library after
// their conversion to GGUF. The campaign models runs it.
func TestConvertedTokenizers(t *testing.T) {
	const noTensors = "\x02\x00\x00\x00\x00\x00\x00\x00{}"
	const config = `{"model_type": "llama", "vocab_size": 262144, "hidden_size": 2, "intermediate_size": 1,
		"num_hidden_layers": 1, "num_attention_heads": 1, "max_position_embeddings": 1}`
	all, err := os.ReadFile(*recorded)
	checked := 0
	for line := range bytes.Lines(all) {
		var ref struct {
			Name      string
			Tokenizer json.RawMessage
			Cases     []struct {
				Text string
				IDs  []int32
			}
		}
		if err := json.Unmarshal(line, &ref); err != nil {
			t.Fatal(err)
		}
		if ref.Name != "HuggingFaceTB/SmolLM2-135M-Instruct" && ref.Name != "openai-community/gpt2" {
			continue
		}
		f, err := huggingface.Read(section([]byte(noTensors)), int64(len(noTensors)), []byte(config), ref.Tokenizer)
		if err != nil {
			t.Fatal(err)
		}
		tok, err := tokenizer.FromGGUF(f, 262144)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range ref.Cases {
			if got := tok.Encode(c.Text); !slices.Equal(got, c.IDs) {
				t.Fatalf("%s: %+q is %v, want %v", ref.Name, c.Text, got, c.IDs)
			}
		}
		checked++
	}
	if checked != 2 {
		t.Errorf("checked %d tokenizers, want 2; %v", checked, err)
	}
}
