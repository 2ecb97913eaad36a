package pipeline

import (
	"bytes"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
	"idlemesh/gpu/model/protocol"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newEngine(t testing.TB, files modeltest.Files, o Options) *Engine {
	m := must(Open(files.Open, o))
	return must(m.NewEngine(files.Device(t), kernel.Reference{FLOPS: 1e9}, func() uint64 { return 0 }))
}

func texts(query string, all ...string) protocol.Task {
	q := &protocol.Texts{Query: query}
	for _, s := range all {
		q.Texts = append(q.Texts, protocol.Text{String: s})
	}
	return protocol.Task{Texts: q}
}

func vectors(e *Engine, task protocol.Task) (all [][]float32, err error) {
	r, _, err := e.compute(task)
	for _, b := range r.Vectors {
		all = append(all, must(onnx.Tensor{Type: onnx.Float32, Shape: []int{len(b) / 4}, Data: b}.Float32s()))
	}
	return all, err
}

func near(a, b []float32) bool {
	return slices.EqualFunc(a, b, func(x, y float32) bool { return math.Abs(float64(x-y)) < 2e-5 })
}

func TestEncodersMatchTransformers(t *testing.T) {
	for _, name := range []string{
		"bert", "roberta", "mpnet", "bert-reranker", "xlm-roberta-reranker", "distilbert-reranker",
	} {
		t.Run(name, func(t *testing.T) {
			files := modeltest.Pipeline(t, name)
			var want struct {
				Query   string
				Texts   []string
				Vectors [][]float32
			}
			must(0, json.Unmarshal(files["expected.json"], &want))
			e := newEngine(t, files, Options{})
			got := must(vectors(e, texts(want.Query, want.Texts...)))
			if !slices.EqualFunc(got, want.Vectors, near) {
				t.Errorf("got %v, want %v", got, want.Vectors)
			}
			if r := must(e.model.Estimate(0)); r.Memory == 0 || r.TokenCost.FLOP == 0 {
				t.Errorf("got the estimate %+v", r)
			}
		})
	}
}

// with returns a model's files with some replaced. Text of the form "old => new" edits a file, and "" removes it.
func with(files modeltest.Files, changes map[string]string) modeltest.Files {
	files = maps.Clone(files)
	for name, text := range changes {
		if old, edited, ok := strings.Cut(text, " => "); ok {
			files[name] = bytes.Replace(files[name], []byte(old), []byte(edited), 1)
		} else if text == "" {
			delete(files, name)
		} else {
			files[name] = []byte(text)
		}
	}
	return files
}

const modules = `[{"path": "", "type": "sentence_transformers.models.Transformer"},
	{"path": "1_Pooling", "type": "sentence_transformers.models.Pooling"},
	{"path": "2_Normalize", "type": "sentence_transformers.models.Normalize"}]`

func TestSettingsComeFromTheRepository(t *testing.T) {
	plain := modeltest.Pipeline(t, "bert")
	e := newEngine(t, with(plain, map[string]string{
		"modules.json": modules, "1_Pooling/config.json": `{"pooling_mode_cls_token": true}`,
		"sentence_bert_config.json":         `{"max_seq_length": 7, "do_lower_case": true}`,
		"config_sentence_transformers.json": `{"prompts": {"q": "q "}, "default_prompt_name": "q"}`,
	}), Options{})
	want := normalize(must(vectors(newEngine(t, plain, Options{Pooling: "cls"}), texts("", "q abcd")))[0])
	if got := must(vectors(e, texts("", "ABCD")))[0]; !near(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	long := texts("", "a", "abcde")
	if _, err := vectors(e, long); err == nil || !strings.Contains(err.Error(), "input 1 has 8 tokens") {
		t.Errorf("got %v for a text above the limit", err)
	}
	long.Texts.Truncate = true
	if !near(must(vectors(e, long))[1], want) {
		t.Error("a truncated text differs from its beginning")
	}
}

func TestPoolings(t *testing.T) {
	for mode, want := range map[string][]float32{
		"cls": {1, 8}, "lasttoken": {7, 2}, "max": {7, 8}, "mean": {4, 5}, "weightedmean": {5, 4},
		"mean_sqrt_len_tokens": {8 / math.Sqrt2, 10 / math.Sqrt2},
	} {
		if got := pool(mode, []float32{1, 8, 7, 2}, 2); !near(got, want) {
			t.Errorf("%s: got %v, want %v", mode, got, want)
		}
	}
}

func TestExportedEncoderTakesTexts(t *testing.T) {
	tokens := func(name string) onnx.Info { return onnx.Info{Name: name, Type: onnx.Int32, Shape: []int{-1, -1}} }
	graph := onnxtest.Graph{
		Inputs:  []onnx.Info{tokens("input_ids"), tokens("attention_mask")},
		Outputs: onnxtest.Values(onnx.Float32, "last_hidden_state"),
		Code:    "x = Cast input_ids to=1; last_hidden_state = Unsqueeze x [2]",
	}
	files := with(modeltest.Pipeline(t, "bert"), map[string]string{"model.safetensors": ""})
	files["onnx/model.onnx"] = graph.Model()
	o := Options{Graph: "onnx/model.onnx"}
	if got := must(vectors(newEngine(t, files, o), texts("", "a"))); !near(got[0], []float32{(2 + 4 + 3) / 3}) {
		t.Errorf("got %v, want the mean of the token IDs without padding", got)
	}
	if m := must(Open(with(files, map[string]string{"tokenizer.json": ""}).Open, o)); m.Task != Tensors {
		t.Errorf("without a tokenizer, the task is %s", m.Task)
	}
	dense := with(files, map[string]string{"modules.json": `[{"type": "Dense"}]`})
	if m := must(Open(dense.Open, o)); m.Task != Tensors || !strings.Contains(m.NoTexts, "Dense") {
		t.Errorf("with an unsupported module, got %+v", m.Spec)
	}
}

func TestUnsupportedModelsAreRefusedBeforeTheirWeights(t *testing.T) {
	bert, whisper := modeltest.Pipeline(t, "bert"), modeltest.Pipeline(t, "whisper")
	config := func(edit string) modeltest.Files { return with(bert, map[string]string{"config.json": edit}) }
	for want, files := range map[string]modeltest.Files{
		`model_type is "t5"`:         config(`"bert" => "t5"`),
		"BertForTokenClassification": config(`BertModel => BertForTokenClassification`),
		`"relative_key"`:             config(`"absolute" => "relative_key"`),
		"repository's own code":      config(`{ => {"auto_map": {"AutoModel": "x.Y"},`),
		"out of range":               config(`"num_hidden_layers": 2 => "num_hidden_layers": 2000000000`),
		"tokenizer.json":             with(bert, map[string]string{"tokenizer.json": ""}),
		"models.Dense":               with(bert, map[string]string{"modules.json": `[{"type": "s.models.Dense"}]`}),
		"0 pooling modes":            with(bert, map[string]string{"modules.json": modules}),
		"control tokens":             with(whisper, map[string]string{"generation_config.json": "58 => 99999"}),
	} {
		_, err := Open(func(name string) (onnx.File, error) {
			if strings.HasSuffix(name, ".safetensors") {
				t.Errorf("%s: the weights were opened", want)
			}
			return files.Open(name)
		}, Options{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestWeightsMustMatchTheConfig(t *testing.T) {
	files := modeltest.Pipeline(t, "bert")
	for want, change := range map[string]map[string]string{
		"config.json implies [61 8]": {"config.json": `"vocab_size": 60 => "vocab_size": 61`},
		`layer.2.attention`:          {"config.json": `"num_hidden_layers": 2 => "num_hidden_layers": 3`},
		"truncated":                  {"model.safetensors": string(files["model.safetensors"][:6000])},
	} {
		if _, err := Open(with(files, change).Open, Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// FuzzOpen replaces one of the small files of a repository.
func FuzzOpen(f *testing.F) {
	models := []modeltest.Files{modeltest.Pipeline(f, "whisper"), with(modeltest.Pipeline(f, "mpnet"),
		map[string]string{"modules.json": modules, "1_Pooling/config.json": `{"pooling_mode": "max"}`})}
	for i, files := range models {
		for name, b := range files {
			if strings.HasSuffix(name, "config.json") || name == "modules.json" {
				f.Add(uint8(i), name, b)
			}
		}
	}
	f.Fuzz(func(t *testing.T, model uint8, name string, b []byte) {
		files := maps.Clone(models[model%2])
		files[name] = b
		if m, err := Open(files.Open, Options{}); err == nil {
			m.Estimate(0)
		}
	})
}

func FuzzAnswer(f *testing.F) {
	e := newEngine(f, modeltest.Pipeline(f, "bert"), Options{})
	ids := protocol.Tensor{Name: "input_ids", Type: int(onnx.Int64), Shape: []int{1, 1}, Data: make([]byte, 8)}
	mask, types := ids, ids
	mask.Name, types.Name = "attention_mask", "token_type_ids"
	f.Add(protocol.EncodeTask(texts("", "a b")))
	f.Add(protocol.EncodeTask(protocol.Task{Tensors: &protocol.Tensors{Inputs: []protocol.Tensor{ids, mask, types}}}))
	f.Fuzz(func(t *testing.T, task []byte) {
		start := []protocol.Start{{ID: 1, Request: task}}
		if _, err := e.Answer(protocol.Call{Number: e.lastCall + 1, Reset: true, Steps: 1, Start: start}); err != nil {
			t.Fatal(err)
		}
	})
}
