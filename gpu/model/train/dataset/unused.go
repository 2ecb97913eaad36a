package dataset

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// reads reports whether a key of the example's line is used. A preference that is not used has a warning of its own.
func (l Example) reads(key string) bool {
	switch {
	case slices.Contains(preferenceKeys[:], key):
		return l.pair != nil || l.unusedPreference
	case key == "tools":
		return l.HasMessages()
	case l.chat != nil:
		return key == "messages"
	case l.pair != nil:
		return key == "prompt"
	}
	return strings.EqualFold(key, "prompt") || isCompletion(key)
}

// An unusedKey is a key of an example that training does not read.
type unusedKey struct {
	name      string
	isContent bool
}

// contentKeys are where common formats keep a part of the example itself, so no text or number there is a label.
var contentKeys = []string{
	"system", "instruction", "input", "context", "question", "history", "prompt", "tools", "chosen", "rejected",
	"choices", "options", "messages.tool_calls", "messages.reasoning_content", "messages.reasoning", "messages.thinking",
	"completion", "instructions", "system_prompt", "system_message", "functions", "messages.function_call",
	"image", "images", "audio", "audios", "video", "videos", "messages.images",
}

// verdictKeys are where the unpaired formats of KTO mark a reply with false if the model should avoid it.
var verdictKeys = []string{"label", "kto_tag"}

// classify says of each unused key of a line whether it has content.
func classify(unused []string, fields map[string]json.RawMessage) (keys []unusedKey) {
	var used []string
	for name, value := range fields {
		if !slices.Contains(unused, name) {
			used = append(used, textsIn(value, false)...)
		}
	}
	for _, name := range unused {
		isUndesirable := string(fields[name]) == "false" && slices.Contains(verdictKeys, strings.ToLower(name))
		keys = append(keys, unusedKey{name, isUndesirable || hasContent(name, fields[name], used)})
	}
	return keys
}

// hasContent reports whether a key's value has a text that is neither a label nor a part of the used ones.
func hasContent(key string, value json.RawMessage, used []string) bool {
	mayBeLabel := !slices.Contains(contentKeys, strings.ToLower(key))
	return slices.ContainsFunc(textsIn(value, !mayBeLabel), func(text string) bool {
		text = strings.TrimSpace(text)
		if isLabel(text) { // So short a text may occur in another by chance.
			return text != "" && !mayBeLabel &&
				!slices.ContainsFunc(used, func(other string) bool { return hasField(other, text) })
		}
		return !slices.ContainsFunc(used, func(other string) bool { return strings.Contains(other, text) })
	})
}

// hasField reports whether a text has a value as a prompt's template inserts it: on lines of its own, or after a label
// such as "Input: ".
func hasField(text, value string) bool {
	text = "\n" + strings.TrimSpace(text) + "\n"
	return strings.Contains(text, "\n"+value+"\n") || strings.Contains(text, ": "+value+"\n")
}

// isLabel reports whether a text is a few words, or one word of ASCII such as an ID, a hash or a URL.
func isLabel(text string) bool {
	const maxWords, maxLabelBytes, maxIDBytes = 4, 40, 256
	if !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > unicode.MaxASCII }) {
		return len(text) <= maxIDBytes
	}
	return len(text) <= maxLabelBytes && len(strings.Fields(text)) <= maxWords
}

// textsIn returns the strings in a JSON value, and perhaps its numbers, without the names of its members.
func textsIn(value json.RawMessage, withNumbers bool) (texts []string) {
	d := jsontext.NewDecoder(bytes.NewBuffer(value))
	for token, err := d.ReadToken(); err == nil; token, err = d.ReadToken() {
		parent, position := d.StackIndex(d.StackDepth())
		isText := token.Kind() == jsontext.KindString || withNumbers && token.Kind() == jsontext.KindNumber
		if isText && (parent != jsontext.KindBeginObject || position%2 == 0) {
			texts = append(texts, token.String())
		}
	}
	return texts
}

// UnusedKeys returns the keys of an example that training does not use. They include the tools and the keys of
// messages, as in "messages.name", if the model's chat template never mentions them.
func (e *Encoder) UnusedKeys(example Example) []string {
	return e.unusedNames(example, func(unusedKey) bool { return true })
}

// UnusedContent returns those of the UnusedKeys without which the example teaches something else. Numbers, IDs, short
// labels and copies of a used text are no content.
func (e *Encoder) UnusedContent(example Example) []string {
	return e.unusedNames(example, func(key unusedKey) bool { return key.isContent })
}

func (e *Encoder) unusedNames(example Example, isWanted func(unusedKey) bool) (names []string) {
	for _, key := range e.unused(example) {
		if isWanted(key) {
			names = append(names, key.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (e *Encoder) unused(example Example) (keys []unusedKey) {
	if example.unusedKeys != nil {
		keys = slices.Clone(*example.unusedKeys)
	}
	chats := []*conversation{example.chat}
	if p := example.pair; p != nil {
		chats = []*conversation{p[0].chat, p[1].chat}
	}
	usesTools := strings.Contains(e.tokenizer.Template, "tools") || strings.Contains(e.tokenizer.ToolTemplate, "tools")
	for _, c := range chats {
		if c == nil {
			continue
		}
		if c.tools != nil && !usesTools {
			keys = append(keys, unusedKey{"tools", true})
		}
		for _, m := range c.messages {
			for key, value := range m {
				if key != "role" && key != "content" && key != "weight" && string(value) != "null" && !e.members.has[key] {
					keys = append(keys, unusedKey{"messages." + key, hasContent("messages."+key, value, nil)})
				}
			}
		}
	}
	return keys
}

// memberPattern matches the ways in which a template names a key of a message: m.key, m['key'] and "key" in m.
var memberPattern = regexp.MustCompile(`\.(\w+)|['"]([\w-]+)['"]`)

// A keySet is held by a pointer, which keeps an Encoder comparable.
type keySet struct{ has map[string]bool }

// membersIn returns the keys that a chat template may read. Only whole names count, because a template that reads
// reasoning_content drops a message's reasoning.
func membersIn(template string) *keySet {
	members := map[string]bool{}
	for _, match := range memberPattern.FindAllStringSubmatch(template, -1) {
		members[match[1]+match[2]] = true
	}
	return &keySet{members}
}

// omits reports whether a line's prompt is a text that would be lost, because the pair's own conversations replace it
// and do not contain it.
func (p *preference) omits(prompt json.RawMessage) bool {
	var text string
	if p[0].chat == nil || json.Unmarshal(prompt, &text) != nil {
		return false
	}
	return !slices.ContainsFunc(p[0].chat.messages, func(m message) bool {
		var content string
		return json.Unmarshal(m["content"], &content) == nil && strings.Contains(content, text)
	})
}
