package subword

// These are the pre-tokenizer patterns of byte-level BPE. They are spelled exactly as in the models' tokenizer.json,
// because that is how a converted model gets its pre-tokenizer's name.
const (
	contractions = `(?i:'s|'t|'re|'ve|'m|'ll|'d)`
	lead         = `[^\r\n\p{L}\p{N}]?`
	upper        = `[\p{Lu}\p{Lt}\p{Lm}\p{Lo}\p{M}]`
	lower        = `[\p{Ll}\p{Lm}\p{Lo}\p{M}]`
	lowerWord    = lead + upper + `*` + lower + `+`
	upperWord    = lead + upper + `+` + lower + `*`
	spaces       = `|\s*[\r\n]+` + SpaceRuns
	punctuation  = `| ?[^\s\p{L}\p{N}]+[\r\n]*` + spaces
	slashes      = `| ?[^\s\p{L}\p{N}]+[\r\n/]*` + spaces

	qwenWords   = contractions + `|` + lead + `\p{L}+|\p{N}` + punctuation
	qwen35Words = contractions + `|` + lead + `[\p{L}\p{M}]+|\p{N}| ?[^\s\p{L}\p{M}\p{N}]+[\r\n]*` + spaces
	llamaWords  = contractions + `|` + lead + `\p{L}+|\p{N}{1,3}` + punctuation
	tekkenWords = lowerWord + `|` + upperWord + `|\p{N}` + slashes
	gpt4oWords  = lowerWord + contractions + `?|` + upperWord + contractions + `?|\p{N}{1,3}` + slashes
)

// DigitPattern makes each digit a word of its own.
const DigitPattern = `\p{N}`

// A PreTokenizer describes how a byte-level BPE model divides text into words.
type PreTokenizer struct {
	Patterns     []string // each divides the words that the previous one produced
	IgnoreMerges bool     // whether a word in the vocabulary is used without applying merges
	Alias        bool     // whether another name for the same pre-tokenizer is preferred
}

// PreTokenizers maps the values of the GGUF key tokenizer.ggml.pre to their definitions.
var PreTokenizers = map[string]PreTokenizer{
	"gpt-2":            {Patterns: []string{GPT2Pattern}},
	"smollm":           {Patterns: []string{DigitPattern, GPT2Pattern}},
	"starcoder":        {Patterns: []string{DigitPattern, GPT2Pattern}, Alias: true},
	"refact":           {Patterns: []string{DigitPattern, GPT2Pattern}, Alias: true},
	"qwen2":            {Patterns: []string{qwenWords}},
	"deepseek-r1-qwen": {Patterns: []string{qwenWords}, Alias: true},
	"qwen35":           {Patterns: []string{qwen35Words}},
	"llama-bpe":        {Patterns: []string{llamaWords}, IgnoreMerges: true},
	"llama3":           {Patterns: []string{llamaWords}, IgnoreMerges: true, Alias: true},
	"llama-v3":         {Patterns: []string{llamaWords}, IgnoreMerges: true, Alias: true},
	"dbrx":             {Patterns: []string{llamaWords}},
	"smaug-bpe":        {Patterns: []string{llamaWords}, Alias: true},
	"tekken":           {Patterns: []string{tekkenWords}, IgnoreMerges: true},
	"gpt-4o":           {Patterns: []string{gpt4oWords}},
}
