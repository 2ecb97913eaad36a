// Package bert builds the ONNX graphs of BERT, RoBERTa, XLM-RoBERTa, DistilBERT and MPNet.
//
// The graphs have the inputs and outputs of Optimum's exports, and compute what the transformers library does.
package bert

import (
	"cmp"
	"fmt"
	"math"

	graph "idlemesh/gpu/model/internal/onnxgraph"
	"idlemesh/gpu/model/onnx"
)

// layerNames holds the names of the modules in one layer, which differ between the families.
type layerNames struct {
	layer, query, key, value, output, attentionNorm, up, down, outputNorm string
}

func (c Config) layerNames() layerNames {
	switch c.Family {
	case "distilbert":
		return layerNames{"transformer.layer", "attention.q_lin", "attention.k_lin", "attention.v_lin",
			"attention.out_lin", "sa_layer_norm", "ffn.lin1", "ffn.lin2", "output_layer_norm"}
	case "mpnet":
		return layerNames{"encoder.layer", "attention.attn.q", "attention.attn.k", "attention.attn.v",
			"attention.attn.o", "attention.LayerNorm", "intermediate.dense", "output.dense", "output.LayerNorm"}
	}
	return layerNames{"encoder.layer", "attention.self.query", "attention.self.key", "attention.self.value",
		"attention.output.dense", "attention.output.LayerNorm", "intermediate.dense", "output.dense",
		"output.LayerNorm"}
}

type encoder struct {
	*graph.Builder
	Config
	prefix string // of the base model's tensors
}

// Build adds the model to an empty graph. Its output is "logits" if classify is set, and otherwise
// "last_hidden_state".
func Build(b *graph.Builder, c Config, classify bool) {
	e := encoder{b, c, b.Prefix("embeddings.word_embeddings.weight")}
	ids, mask := e.tokenInput("input_ids"), e.tokenInput("attention_mask")
	x, bias := e.embed(ids), e.paddingBias(mask)
	if c.Family == "mpnet" {
		bias = b.Op("Add", e.relativeBias(ids), bias)
	}
	for i := range c.Layers {
		x = e.layer(x, bias, i)
	}
	if classify {
		labels := cmp.Or(len(c.Labels), 2)
		b.Output("logits", e.classify(x, labels), "batch_size", labels)
	} else {
		b.Output("last_hidden_state", x, "batch_size", "sequence_length", c.Hidden)
	}
}

func (e encoder) tokenInput(name string) graph.Value {
	return e.Input(name, onnx.Int64, "batch_size", "sequence_length")
}

func (e encoder) embed(ids graph.Value) graph.Value {
	lookUp := func(table string, rows int, indices graph.Value) graph.Value {
		return e.Op("Gather", e.Weight(e.prefix+"embeddings."+table+"_embeddings.weight", rows, e.Hidden), indices)
	}
	x := lookUp("word", e.Vocab, ids)
	switch e.Family {
	case "bert":
		x = e.Op("Add", x, lookUp("token_type", e.TokenTypes, e.tokenInput("token_type_ids")))
	case "roberta", "xlm-roberta", "camembert":
		x = e.Op("Add", x, lookUp("token_type", e.TokenTypes, e.Index(0)))
	}
	x = e.Op("Add", x, lookUp("position", e.Positions, e.positions(ids)))
	return e.LayerNorm(x, e.prefix+"embeddings.LayerNorm", e.Hidden, e.Epsilon)
}

// arange returns the column numbers of ids.
func (e encoder) arange(ids graph.Value) graph.Value {
	return e.Op("Range", e.Index(0), e.Op("Gather", e.Op("Shape", ids), e.Index(1)), e.Index(1))
}

func (e encoder) positions(ids graph.Value) graph.Value {
	if !e.countsFromPadding() {
		return e.arange(ids)
	}
	isToken := e.Op("Cast", e.Op("Not", e.Op("Equal", ids, e.Index(e.Pad))), graph.Int("to", int(onnx.Int64)))
	return e.Op("Add", e.Op("Mul", e.Op("CumSum", isToken, e.Index(1)), isToken), e.Index(e.Pad))
}

// paddingBias returns the attention bias that hides the keys whose mask is zero.
func (e encoder) paddingBias(mask graph.Value) graph.Value {
	visible := e.Op("Cast", e.Op("Unsqueeze", mask, e.Indices(1, 2)), graph.Int("to", int(onnx.Float32)))
	return e.Op("Mul", e.Op("Sub", e.Scalar(1), visible), e.Scalar(-1e30))
}

// relativeBias returns MPNet's attention bias, of shape [heads, queries, keys].
func (e encoder) relativeBias(ids graph.Value) graph.Value {
	buckets := make([]int, 2*e.Positions+1)
	for i := range buckets {
		buckets[i] = relativeBucket(i - e.Positions)
	}
	table := e.Weight(e.prefix+"encoder.relative_attention_bias.weight", e.Buckets, e.Heads)
	keys := e.arange(ids)
	offsets := e.Op("Sub", e.Op("Add", keys, e.Index(e.Positions)), e.Op("Unsqueeze", keys, e.Indices(1)))
	bias := e.Op("Gather", e.Op("Gather", table, e.Indices(buckets...)), offsets)
	return e.Op("Transpose", bias, graph.Ints("perm", 2, 0, 1))
}

// relativeBucket maps the offset from a query to a key to one of T5's 32 buckets. Each direction has 8 for the nearest
// offsets, and 8 that grow by a factor of √2.
func relativeBucket(offset int) int {
	distance := max(offset, -offset)
	bucket := distance
	if distance >= 8 {
		bucket = min(8+math.Ilogb(float64(distance)*float64(distance)/64), 15)
	}
	if offset > 0 {
		bucket += 16
	}
	return bucket
}

func (e encoder) layer(x, bias graph.Value, i int) graph.Value {
	n := e.layerNames()
	prefix := fmt.Sprintf("%s%s.%d.", e.prefix, n.layer, i)
	square := func(x graph.Value, name string) graph.Value { return e.Linear(x, prefix+name, e.Hidden, e.Hidden) }
	attended := e.Attention(square(x, n.query), square(x, n.key), square(x, n.value), bias, e.Hidden, e.Heads)
	x = e.LayerNorm(e.Op("Add", square(attended, n.output), x), prefix+n.attentionNorm, e.Hidden, e.Epsilon)
	wide := e.activate(e.Linear(x, prefix+n.up, e.Hidden, e.Intermediate))
	x = e.Op("Add", e.Linear(wide, prefix+n.down, e.Intermediate, e.Hidden), x)
	return e.LayerNorm(x, prefix+n.outputNorm, e.Hidden, e.Epsilon)
}

func (e encoder) activate(x graph.Value) graph.Value {
	switch e.Activation {
	case "gelu":
		return e.Op("Gelu", x)
	case "relu":
		return e.Op("Relu", x)
	}
	return e.Op("Gelu", x, graph.Text("approximate", "tanh"))
}

// classify applies the sequence classification head to the first token.
func (e encoder) classify(x graph.Value, labels int) graph.Value {
	pooler, activation, classifier := "classifier.dense", "Tanh", "classifier.out_proj"
	switch e.Family {
	case "bert":
		pooler, classifier = e.prefix+"pooler.dense", "classifier"
	case "distilbert":
		pooler, activation, classifier = "pre_classifier", "Relu", "classifier"
	}
	first := e.Op("Gather", x, e.Index(0), graph.Int("axis", 1))
	return e.Linear(e.Op(activation, e.Linear(first, pooler, e.Hidden, e.Hidden)), classifier, e.Hidden, labels)
}
