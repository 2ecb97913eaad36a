package output

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"slices"
	"strings"
)

// A header is the part of a call before its arguments.
type header struct {
	tool         Tool
	rest         string // the text after the header
	wrapped, xml bool
	arguments    string // set if the call had to be read to its end
}

type outcome uint8

const (
	complete outcome = iota
	incomplete
	notACall
)

func (d *Decoder) parseHeader(text string) (h header, _ outcome) {
	text = strings.TrimLeft(strings.TrimPrefix(strings.TrimLeft(text, space), "["), space)
	if strings.HasPrefix(text, "{") {
		return d.parseObject(text)
	}
	result := notACall
	for _, h.tool = range d.syntax.Tools {
		name := h.tool.Name
		begin, wait := d.startsWith(text, functionTag+name+">", name+"[ARGS]", name+"[CALL_ID]", gemmaCall+name+"{")
		if wait {
			result = incomplete
		} else {
			h.rest = text[len(begin):]
			if strings.HasSuffix(begin, "[CALL_ID]") {
				_, h.rest, _ = strings.Cut(h.rest, "[ARGS]")
			}
		}
		if begin == "" {
			continue
		} else if begin == gemmaCall+name+"{" {
			return parseGemmaArguments(h.tool, "{"+h.rest)
		}
		h.rest = strings.TrimLeft(h.rest, space)
		first, wait := d.startsWith(h.rest, "{", parameterTag, functionEnd)
		h.xml = first != "{"
		if wait {
			return h, incomplete
		} else if first != "" {
			return h, complete
		}
	}
	return h, result
}

// parseObject reads a call that is a JSON object. If its name comes first, as usual, it stops at the arguments.
func (d *Decoder) parseObject(text string) (h header, _ outcome) {
	decoder := jsontext.NewDecoder(strings.NewReader(text),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	_, err := decoder.ReadToken()
	for err == nil {
		var token jsontext.Token
		if token, err = decoder.ReadToken(); err != nil || token.Kind() == jsontext.KindEndObject {
			break
		}
		key := token.String()
		isArguments := key == "arguments" || key == "parameters"
		// Skip only one colon after the key. A streamed reply emits a tool call with two colons as plain text, and a
		// reply that is parsed whole must give the same result.
		afterKey := strings.TrimLeft(text[decoder.InputOffset():], space)
		h.rest = strings.TrimLeft(strings.TrimPrefix(afterKey, ":"), space)
		if isArguments && h.tool.Name != "" && strings.HasPrefix(h.rest, "{") {
			return header{tool: h.tool, rest: h.rest, wrapped: true}, complete
		} else if !isArguments && key != "name" && key != "type" && key != "id" {
			return h, notACall
		}
		var value jsontext.Value
		if value, err = decoder.ReadValue(); err == nil && isArguments {
			h.arguments = string(Unquote(value))
		} else if err == nil && key == "name" {
			var name string
			_ = json.Unmarshal(value, &name) // No tool has an empty name.
			i := slices.IndexFunc(d.syntax.Tools, func(t Tool) bool { return t.Name == name })
			if i < 0 {
				return h, notACall
			}
			h.tool = d.syntax.Tools[i]
		}
	}
	if h.arguments == "" && d.resumeAt > 0 { // After a marker, a name alone is a call.
		h.arguments = "{}"
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return h, incomplete
	} else if err != nil || h.tool.Name == "" || h.arguments == "" {
		return h, notACall
	}
	h.rest = text[decoder.InputOffset():]
	return h, complete
}

// Unquote returns the JSON that is encoded inside the JSON string v. If v is not a string that contains JSON, it
// returns v unchanged.
func Unquote(v json.RawMessage) json.RawMessage {
	var s string
	if json.Unmarshal(v, &s) == nil && json.Valid([]byte(s)) {
		return []byte(s)
	}
	return v
}

func quote(s string) string {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(s) // Encoding a string cannot fail.
	return strings.TrimSuffix(b.String(), "\n")
}

const parameterTag, parameterEnd, functionEnd = "<parameter=", "</parameter>", "</function>"

// parameter converts one <parameter=NAME>VALUE</parameter> of Qwen3-Coder's format to a member of the arguments.
func (d *Decoder) parameter() bool {
	text := strings.TrimLeft(d.pending, space)
	tag, wait := d.startsWith(text, parameterTag)
	if wait {
		return false
	} else if tag == "" {
		d.emit(Call, "}")
		d.state = (*Decoder).afterCall
		return true
	}
	name, text, _ := strings.Cut(text[len(tag):], ">")
	at, end := firstOf(text, parameterEnd, "\n"+parameterTag, "\n"+functionEnd) // Models sometimes omit the first.
	if end == "" {
		return false
	}
	if d.parameters++; d.parameters > 1 {
		d.emit(Call, ", ")
	}
	d.emit(Call, quote(name)+": "+d.tool.value(name, strings.TrimSuffix(strings.TrimPrefix(text[:at], "\n"), "\n")))
	d.pending = strings.TrimPrefix(text[at:], parameterEnd)
	return true
}

// value converts the text of a parameter to JSON. Strings are not quoted in that text, so the schema decides.
func (t Tool) value(name, text string) string {
	type typed struct{ Type json.RawMessage }
	var schema struct {
		Properties map[string]struct {
			typed
			AnyOf []typed
		}
	}
	_ = json.Unmarshal(t.Parameters, &schema) // Without a type, the text decides.
	p := schema.Properties[name]
	allows := func(name string) bool {
		return slices.ContainsFunc(append(p.AnyOf, p.typed), func(t typed) bool {
			return bytes.Contains(t.Type, []byte(name))
		})
	}
	literal := strings.TrimSpace(text)
	if python, ok := map[string]string{"True": "true", "False": "false", "None": "null"}[literal]; ok {
		literal = python
	}
	if literal == "null" && allows("null") || !allows("string") && json.Valid([]byte(literal)) {
		return literal
	}
	return quote(text)
}
